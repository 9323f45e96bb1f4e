"""Decides whether this node has caught up with its leader and is therefore ready."""

from raftcache.node.context import NodeContext
from raftcache.raft.types import Index, Role


class ReadinessTracker:
    """Measures progress in rounds, as a leader does for a learner (thesis §4.2.1, Figure 4.5).

    While clients write, every follower lacks the newest entries. Comparing with the newest commit
    index would make a healthy node switch between ready and behind all the time. A round therefore
    starts with what the leader had committed at that moment, and ends when this node has applied
    it. The node has caught up if its last round took less than an election timeout, and the present
    one has not taken longer so far. The same holds for a leader, which applies entries some time
    after it has committed them.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._term = node.raft.current_term
        self._goal: Index = 0
        self._ticks = 0
        self._reached: Index = 0
        """The goal of the last round if it ended in time, else 0."""
        self._awaited: Index | None = None
        """The first entry that was not committed at the last tick; None if there was none."""
        self.commit_wait_ticks = 0
        """For how long a leader has had entries without committing any."""

    def on_tick(self, ticks: int = 1) -> None:
        """Count the ticks of this round, and start the next one when it is complete."""
        state = self._node.raft.state
        if self._term != state.current_term:
            self._term = state.current_term
            self._goal = 0
            self._ticks = 0
            self._reached = 0
        self._time_commit(ticks)
        self._ticks += ticks
        is_over = self._has_applied(self._goal)
        if is_over:
            self._reached = self._goal if self._is_in_time else 0
        if is_over or self._goal == 0:
            self._goal = self._leader_commit if self._is_commit_current else 0
            self._ticks = 0

    @property
    def has_caught_up(self) -> bool:
        """Whether this node has applied what its leader has committed until lately."""
        state = self._node.raft.state
        skips_gap = state.role is Role.LEADER and state.holds_reads and not state.apply_paused
        if state.leader_id is None or skips_gap:
            return False
        if self._has_applied(self._leader_commit):
            # This counts as a round, or the next commit would make a ready node seem behind.
            self._term, self._ticks = state.current_term, 0
            self._goal = self._reached = self._leader_commit
            return True
        # A node that installs a snapshot has lost what it had applied.
        is_of_this_term = self._term == state.current_term
        return is_of_this_term and self._is_in_time and self._has_applied(self._reached)

    def _time_commit(self, ticks: int) -> None:
        state = self._node.raft.state
        waits = state.role is Role.LEADER and state.commit_index < state.log.last_index
        before, self._awaited = self._awaited, state.commit_index + 1 if waits else None
        is_same = waits and before == self._awaited
        self.commit_wait_ticks = self.commit_wait_ticks + ticks if is_same else 0

    @property
    def _leader_commit(self) -> Index:
        """The leader's commit index, as far as this node knows it."""
        state = self._node.raft.state
        return state.commit_index if state.role is Role.LEADER else state.leader_commit or 0

    @property
    def _is_in_time(self) -> bool:
        return self._ticks < self._node.raft.state.options.election_ticks_min

    def _has_applied(self, index: Index) -> bool:
        """Return whether ``index`` is applied and the leader's commit index is current."""
        return self._node.store.last_applied >= index > 0 and self._is_commit_current

    @property
    def _is_commit_current(self) -> bool:
        """Whether the leader is known to have committed an entry of its own term (§5.4.2).

        Until then, the commit index of a restarted leader is that of its snapshot.
        """
        state = self._node.raft.state
        return state.log.term_at(state.commit_index) == state.current_term
