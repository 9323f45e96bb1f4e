"""Decides when a node has so little to do that it may sleep through its ticks.

To wake up costs more than most turns. An idle node therefore wakes only for heartbeats, for input,
and for a whole tick now and then. The ticks in between are *idle*: they advance Raft's timers when
the node is awake again, and do nothing else. The sleep ends before a timer could expire, so all
timeouts keep their length.
"""

from collections.abc import Callable

from ...raft.configuration import has_quorum
from ...raft.types import Role
from ..context import NodeContext

WHOLE_TICK_MS = 300
"""An idle node takes a whole tick at least this often, for example to check its disk space."""


class IdleTicks:
    """Counts the ticks that a node may sleep through.

    Args:
        node: what the parts of the node share.
        waiting_ms: returns when a request that waits needs a tick, on the clock of the node.
    """

    def __init__(self, node: NodeContext, waiting_ms: Callable[[], int]) -> None:
        self._node = node
        self._waiting_ms = waiting_ms
        self._options = node.raft.state.options
        self._heartbeat_ms = self._options.heartbeat_ticks * node.tick_ms
        self.active_ms = 0
        """When the last request arrived or the last change was seen."""
        self._seen: tuple[object, ...] = ()
        self._ticked_ms = 0
        self._passed = 0
        """The number of idle ticks since the last whole one."""

    def count(self) -> int:
        """Return how many of the next ticks may be idle ones. Call it after a turn."""
        node = self._node
        now_ms = node.now_ms
        if now_ms <= self.active_ms + self._heartbeat_ms or not node.is_settled:
            return 0
        state, store = node.raft.state, node.store
        seen = (state.current_term, state.leader_id, state.log.last_index, store.last_applied)
        if seen != self._seen:
            self._seen, self.active_ms = seen, now_ms
            return 0
        if self._watches_disk or node.outbox.sample is not None:
            return 0
        ticks = self._leader_ticks() if state.role is Role.LEADER else self._follower_ticks()
        expiry_ms = now_ms + store.next_deadline_ms - store.latest_time_ms
        whole_ms = min(self._ticked_ms + WHOLE_TICK_MS, expiry_ms, self._waiting_ms())
        return ticks if now_ms + (ticks + 1) * node.tick_ms <= whole_ms else 0

    def on_passed(self, count: int) -> None:
        """Advance Raft's timers by the idle ticks that have passed."""
        self._passed += count
        for _ in range(count):
            self._node.raft.tick()

    def on_tick(self) -> None:
        """Record a whole tick. Call it before the parts that count ticks."""
        node = self._node
        node.elapsed_ticks, self._passed, self._ticked_ms = self._passed + 1, 0, node.now_ms

    @property
    def _watches_disk(self) -> bool:
        """Whether a write is under way, or the disk is slow or full: whole ticks check that."""
        state = self._node.raft.state
        return (
            state.persisted_index < state.log.last_index
            or state.persisted_hard_state != state.hard_state
            or state.is_disk_short
            or not (state.fit_to_lead and state.accepts_commands)
        )

    def _leader_ticks(self) -> int:
        """Return the ticks up to the next heartbeat, if a majority answers and nothing waits."""
        state, heartbeat = self._node.raft.state, self._options.heartbeat_ticks
        is_waiting = state.read_under_way is not None or state.transfer_target is not None
        if is_waiting or state.commit_index < state.log.last_index:
            return 0
        is_heard = has_quorum(
            state.configuration,
            lambda voter: (
                voter == state.server_id or state.progress[voter].ticks_since_contact < heartbeat
            ),
        )
        return heartbeat - state.heartbeat_ticks if is_heard else 0

    def _follower_ticks(self) -> int:
        """Return the ticks until the next heartbeat is overdue; 0 without a leader."""
        state, options = self._node.raft.state, self._options
        if state.role is not Role.FOLLOWER or state.leader_id is None:
            return 0
        overdue = min(options.heartbeat_ticks + 1, options.election_ticks_min - 1)
        return max(0, overdue - state.election_ticks)
