"""Derives the alarms about memory from the store, in the same way on every node.

The store does not show how large the refused writes are, or that workers wait. The leader therefore
adds its recent refusals to its frames, so that the next leader continues with the same alarms.
"""

from collections.abc import Callable
from typing import Final

from raftcache.alarms import cache_almost_full, jobs_almost_full, over_quota, workers_wait
from raftcache.node.context import NodeContext
from raftcache.protocol.peer import PeerFrame, RefusedWrite
from raftcache.settings import JOB_SHARE_SETTING

from .evictor import evictable_bytes
from .explanation import explain_full_cache, explain_unevictable_data
from .job_share import JobShare

WARNING_PERCENT: Final = 80
"""There is an alarm when data that can't be evicted takes more than this part of a limit."""
SMALL_KEY_BYTES: Final = 512
"""A cache without room for this has an alarm, even before it refuses a write."""
ALARM_MS: Final = 300_000
"""How long the alarm lasts after a larger write was refused, unless there is room for it again."""
WAITING_MS: Final = 5_000
"""How long a worker counts as waiting after a refusal. Its gateway retries sooner than that."""

CACHE: Final = "cache"
JOB_SHARE: Final = "share"
WORKERS_RESERVE: Final = "reserve"
"""The limits at which writes are refused."""


class MemoryAlarms:
    """Keeps the last refusal at each limit, and compares the data with the limits."""

    def __init__(
        self, node: NodeContext, job_share: JobShare, cluster_time_ms: Callable[[], int]
    ) -> None:
        self._node = node
        self._job_share = job_share
        self._cluster_time_ms = cluster_time_ms

    def note_refusal(self, limit: str, growth: int = 0) -> None:
        """Record that a write of ``growth`` bytes was refused at a limit."""
        duration_ms = WAITING_MS if limit == WORKERS_RESERVE else ALARM_MS
        refusal = RefusedWrite(limit, growth, self._cluster_time_ms() + duration_ms)
        self._forget(limit)
        self._node.outbox.refusals += (refusal,)

    def on_peer_frame(self, frame: PeerFrame) -> None:
        """Take over the refusals of the leader."""
        if frame.source == self._node.raft.state.leader_id:
            self._node.outbox.refusals = frame.refusals

    def active(self) -> list[str]:
        """Return the alarms for ``status``."""
        return [*self._full_alarms(), *self._worker_alarms(), *self._warnings()]

    def _full_alarms(self) -> list[str]:
        node, share = self._node, self._job_share
        if not node.store.has_flushed_keys:  # Their memory is about to be free.
            free = max(0, node.limits.cache_bytes - node.store.data_bytes)
            if self._check_full(CACHE, free + evictable_bytes(node)):
                return [over_quota(explain_full_cache(node.store.keyspace, node.limits))]
        if self._check_full(JOB_SHARE, share.free_bytes) and share.is_limited:
            return [over_quota(share.why_full)]
        return []

    def _worker_alarms(self) -> list[str]:
        if self._recent_refusal(WORKERS_RESERVE) is None:
            self._forget(WORKERS_RESERVE)
            return []
        share = f" or {JOB_SHARE_SETTING}" if self._job_share.is_limited else ""
        return [workers_wait(f"cache.max_bytes{share}")]

    def _warnings(self) -> list[str]:
        store, limits, share = self._node.store, self._node.limits, self._job_share
        warnings = []
        unevictable = store.data_bytes - evictable_bytes(self._node)
        if not store.has_flushed_keys and _is_near(unevictable, limits.cache_bytes):
            reason = explain_unevictable_data(store.keyspace, limits)
            warnings.append(cache_almost_full(WARNING_PERCENT, reason))
        if share.is_limited and _is_near(store.keyspace.table.job_bytes, limits.job_bytes_max):
            warnings.append(jobs_almost_full(WARNING_PERCENT, share.why_full))
        return warnings

    def _check_full(self, limit: str, room: int) -> bool:
        """Return whether writes lack room at a limit. If not, forget its last refusal."""
        refusal = self._recent_refusal(limit)
        if room < max(SMALL_KEY_BYTES, refusal.growth if refusal else 0):
            return True
        self._forget(limit)
        return False

    def _recent_refusal(self, limit: str) -> RefusedWrite | None:
        for refusal in self._node.outbox.refusals:
            if refusal.limit == limit and self._cluster_time_ms() < refusal.until_ms:
                return refusal
        return None

    def _forget(self, limit: str) -> None:
        outbox = self._node.outbox
        outbox.refusals = tuple(refusal for refusal in outbox.refusals if refusal.limit != limit)


def _is_near(size_bytes: int, limit_bytes: int) -> bool:
    return size_bytes * 100 > limit_bytes * WARNING_PERCENT
