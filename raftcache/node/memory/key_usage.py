"""Ranks keys for eviction: collects their uses, and passes them to the estimate of the policy.

Nothing of this is replicated. A new leader has the keys that the former one kept, and learns their
use again.
"""

from itertools import islice
from typing import Final

from raftcache.node.context import NodeContext
from raftcache.node.scheduler import Task
from raftcache.protocol.peer import KeysRead
from raftcache.sizing import usage_table_bytes
from raftcache.store.model.records import KeySummary

from .evictable_keys import EvictableKeys
from .eviction_lfu import LfuEstimate
from .eviction_lru import LruEstimate

REPORTED_MAX: Final = 128
"""How many of the keys that were read since the last tick a follower reports to its leader."""
COLLECTED_MAX: Final = 1_000
"""This many reads are processed together at most."""


class KeyUsage:
    """Passes reads and writes to the estimate of the eviction policy, or reads to the leader."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._lru = LruEstimate()
        self._lfu: LfuEstimate | None = None
        """Only a leader with an LFU policy has this table."""
        self._reads: list[bytes] = []
        self._seen_rev = node.store.store_rev
        """The writes up to this revision are processed."""
        self._counts_reads = False
        self.evictable = EvictableKeys(node)
        self.candidates: dict[bytes, KeySummary] = {}
        """The keys to evict next, the least useful one last. Keys that are read are removed."""

    def on_read(self, key: bytes) -> None:
        """Record that a key was read, on this node or on another one."""
        if self._counts_reads and len(self._reads) < COLLECTED_MAX:
            if not self._reads:
                self._node.scheduler.wake_at_tick(Task.KEY_USAGE)
            self._reads.append(key)
            if len(self._reads) == COLLECTED_MAX and self._node.raft.is_leader:
                self.update()

    def on_tick(self) -> None:
        """Process or report the uses since the last tick, and decide which ones matter now."""
        node = self._node
        if node.raft.is_leader:
            self.update()
        else:
            self._report_reads()
            self._lfu = None
            self._seen_rev = node.store.store_rev
        eviction = node.limits.eviction
        is_half_full = node.store.data_bytes * 2 > node.limits.cache_bytes
        self._counts_reads = eviction.endswith("lfu") or (eviction != "none" and is_half_full)
        node.store.stats.reports_all_reads = self._counts_reads and eviction != "volatile-lru"
        self.evictable.update(is_needed=eviction != "none" and is_half_full)
        if node.store.keyspace.table.protected.uncounted or self.evictable.is_building:
            node.scheduler.wake_at_tick(Task.KEY_USAGE)

    def update(self) -> None:
        """Bring the estimate and the candidates of a leader up to date."""
        store = self._node.store
        limits = self._node.limits
        reads, self._reads = self._reads, []
        if self.candidates and reads:
            for key in self.candidates.keys() & reads:
                del self.candidates[key]
        if size_bytes := usage_table_bytes(limits.eviction, limits.cache_bytes):
            if self._lfu is None or self._lfu.size_bytes != size_bytes:
                self._lfu = LfuEstimate(size_bytes)
            self._lfu.capacity = store.key_count * limits.cache_bytes // max(1, store.data_bytes)
            written = store.keyspace.changed_keys.set_after(self._seen_rev)
            self._lfu.on_uses(written, are_reads=False)
            self._lfu.on_uses(reads, are_reads=True)
        else:
            self._lfu = None
            self._lru.on_reads(reads, store.store_rev)
        self._seen_rev = store.store_rev

    def choose_candidates(self, sample: list[KeySummary]) -> None:
        """Make the least useful keys of a sample, which is not empty, the candidates."""
        found = (self._lfu or self._lru).least_useful(sample)
        self.candidates = {summary[2]: summary for summary in reversed(found)}

    def _report_reads(self) -> None:
        reads, self._reads = self._reads, []
        leader = self._node.raft.state.leader_id
        if reads and leader is not None:
            keys = list(islice(dict.fromkeys(reads), REPORTED_MAX))
            self._node.outbox.frame(leader).keys_read.append(KeysRead(keys))
