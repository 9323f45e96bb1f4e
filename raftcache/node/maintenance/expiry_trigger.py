"""Starts the expiry of keys and sessions while nobody writes.

The store expires what is due whenever it applies an entry with a time stamp. If no write provides
such an entry, the leader proposes an empty entry. Such entries also free the keys of a large flush.
"""

from raftcache.node.context import NodeContext
from raftcache.node.scheduler import Task
from raftcache.raft.configuration import has_quorum
from raftcache.raft.types import Index, Term
from raftcache.store.model.records import NEVER

from .cluster_clock import ClusterTime

STAMP_MS = 1_000
"""How often the time is logged while jobs are delayed. A new leader repeats the time since then."""


class Expiry:
    """Proposes the empty entries that expire keys, if this node leads."""

    def __init__(self, node: NodeContext, time: ClusterTime) -> None:
        self._node = node
        self._time = time
        self._term: Term = 0
        self._expiry_index: Index = 0
        """The last entry of that term that was proposed only to expire keys."""
        self._rest_ticks = 0

    def on_tick(self) -> None:
        """Let the clock tick, and expire keys if no write does."""
        node = self._node
        store = node.store
        if store.prepare_expiry(store.latest_time_ms):
            node.scheduler.wake_at_tick(Task.CLOCK)
        if not self._is_active():
            return
        self._time.on_tick()
        deadline_ms = store.next_deadline_ms
        # The time is that of the last tick, and the sleep has to end before the deadline.
        left_ms = deadline_ms - store.latest_time_ms - 2 * node.tick_ms
        node.scheduler.wake_at(Task.CLOCK, node.now_ms + left_ms)
        if store.has_flushed_keys:
            deadline_ms = store.time_ms
            node.scheduler.wake_at_tick(Task.CLOCK)
        self._rest_ticks = max(0, self._rest_ticks - node.scheduler.take_ticks(Task.CLOCK))
        if self._must_expire_keys(deadline_ms):
            self._expiry_index = self._time.propose([])
            self._rest_ticks = node.raft.state.options.heartbeat_ticks

    def expire_overdue(self) -> None:
        """Propose another entry at once if more keys were due than the last entry could expire.

        It is replicated while the last entry is applied, and requests are served between the two.
        """
        store = self._node.store
        if (
            store.has_overdue_keys
            and self._is_active()
            and self._expiry_index <= store.last_applied + 1
            and self._is_stored_by_majority(self._expiry_index)
            and self._node.raft.accepts_proposals
            and self._node.has_room
        ):
            self._expiry_index = self._time.propose([])

    def _must_expire_keys(self, deadline_ms: int) -> bool:
        """Return whether keys are due to expire and no entry under way will expire them.

        A delayed job needs such an entry after :data:`STAMP_MS`, for its time stamp.

        At most one such entry is proposed for each heartbeat, unless the last one was full. None is
        proposed before the last one is applied, or while the disk is full.
        """
        store = self._node.store
        now_ms = self._time.now_ms
        if store.time_ms + STAMP_MS <= now_ms < deadline_ms and store.has_delayed_jobs:
            deadline_ms = now_ms
        if deadline_ms == NEVER or deadline_ms > now_ms or not self._node.raft.accepts_proposals:
            return False
        if self._expiry_index > store.last_applied or not self._node.has_room:
            return False
        has_backlog = deadline_ms <= store.time_ms
        return has_backlog or not self._rest_ticks

    def _is_stored_by_majority(self, index: Index) -> bool:
        """Return whether this turn commits the entry, or an earlier turn has."""
        state = self._node.raft.state
        stored = {voter: progress.match_index for voter, progress in state.progress.items()}
        stored[state.server_id] = state.persisted_index
        return has_quorum(state.configuration, lambda voter: stored.get(voter, 0) >= index)

    def _is_active(self) -> bool:
        """Return whether this node advances the clock. Entries of former terms may be lost."""
        if self._term != (term := self._node.raft.current_term):
            self._term = term
            self._expiry_index = 0
            self._rest_ticks = 0
        return self._time.is_active()
