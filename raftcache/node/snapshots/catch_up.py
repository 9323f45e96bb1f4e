"""Slows writes down while a follower catches up from a snapshot, if it falls behind meanwhile.

The leader keeps a limited log for it. If more is written before the follower has the snapshot, it
needs another one at once, and so on for ever. So writes advance in step with the follower, whatever
the speed of the hosts. A follower that is slow even then must not slow the cluster for long.
"""

from dataclasses import dataclass

from ...raft.log import data_bytes_of
from ...raft.types import Index
from ..context import NodeContext
from .send import SnapshotSender
from .take import Snapshots

WRITE_BYTES_PER_MS = 64
"""How fast clients may write in any case, for example to renew their sessions."""
FOLLOWER_BYTES_PER_MS_MIN = 2 * 1024
"""Writes are not slowed for a follower that advances more slowly than this."""
TRIAL_MS = 10_000
"""After how long that is decided."""
SLOWING_REST_MS = 120_000
"""For how long writes are not slowed again after a transfer was too slow even for that."""


@dataclass(slots=True)
class _Slowing:
    """The counters when writes began to be slowed, and the progress of the follower since."""

    began_ms: int
    log_bytes: int
    snapshot_bytes: int
    index: Index
    """The follower needs the entries after this one."""
    entry_bytes: int = 0


class CatchUpLimit:
    """Limits the room of a leader's log, of which only a part stays in memory."""

    def __init__(self, node: NodeContext, snapshots: Snapshots, sender: SnapshotSender) -> None:
        self._node = node
        self._snapshots = snapshots
        self._sender = sender
        self._slowing: _Slowing | None = None
        self._rests_until_ms = 0

    def update(self) -> None:
        """Lower the room that flow control has just set, if necessary."""
        state, now_ms, trimmer = self._node.raft.state, self._node.now_ms, self._snapshots.log
        needed = self._sender.retention().after
        may_slow = trimmer.holds_much and now_ms >= self._rests_until_ms
        if needed is None or needed < state.log.base_index or not may_slow:
            self._slowing = None
            return
        moved_bytes = self._snapshots.cut_bytes + self._sender.acked_bytes
        if self._slowing is None:
            self._slowing = _Slowing(now_ms, trimmer.total_bytes, moved_bytes, needed)
        slowing = self._slowing
        self._count_entries(slowing, needed)
        moved_bytes -= slowing.snapshot_bytes
        elapsed_ms = now_ms - slowing.began_ms
        is_slow = moved_bytes + slowing.entry_bytes < elapsed_ms * FOLLOWER_BYTES_PER_MS_MIN
        if is_slow and elapsed_ms >= TRIAL_MS:
            self._rests_until_ms = now_ms + SLOWING_REST_MS
            return
        # To take and to send the snapshot may use a third of the log that is kept.
        allowed = moved_bytes * trimmer.held_bytes_max // (6 * self._node.store.snapshot_bytes)
        allowed += slowing.entry_bytes // 2 + elapsed_ms * WRITE_BYTES_PER_MS
        written = trimmer.total_bytes - slowing.log_bytes
        state.room_bytes = min(state.room_bytes, allowed - written)

    def _count_entries(self, slowing: _Slowing, needed: Index) -> None:
        """Count the entries that the follower has stored since the last call."""
        log = self._node.raft.state.log
        start = max(0, slowing.index - log.base_index)
        slowing.entry_bytes += data_bytes_of(log.entries[start : needed - log.base_index])
        slowing.index = needed
