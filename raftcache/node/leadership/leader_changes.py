"""Reacts when the leader, the role or the term of this node changes."""

from raftcache.node.context import NodeContext
from raftcache.node.membership.changes import Membership
from raftcache.node.requests.router import RequestRouter
from raftcache.node.scheduler import TIMERS, Task
from raftcache.raft.types import Role, ServerId

from .readiness import ReadinessTracker


class LeadershipObserver:
    """Compares role, term and leader with those of the last turn, and notifies the other parts."""

    def __init__(
        self,
        node: NodeContext,
        readiness: ReadinessTracker,
        router: RequestRouter,
        membership: Membership,
    ) -> None:
        self._node = node
        self._readiness = readiness
        self._router = router
        self._membership = membership
        self._role = Role.FOLLOWER
        self._term = node.raft.current_term
        self._leader: ServerId | None = None
        self._was_ready = False
        self.election_started_ms = 0
        """When this node began its last election."""
        self.election_won_ms = 0

    def update(self) -> None:
        """React to what this turn has changed. Call it after Raft has processed its input."""
        node = self._node
        state = node.raft.state
        role, term, leader = state.role, state.current_term, state.leader_id
        if not self._was_ready:
            node.scheduler.retry(Task.LEADERSHIP)
        if (role, term, leader) == (self._role, self._term, self._leader):
            if not self._was_ready and self._readiness.has_caught_up:
                self._was_ready = True
                node.events.publish("ready", term)
            return
        led = self._role is Role.LEADER
        before = self._leader
        leads_on = led and role is Role.LEADER and term == self._term
        self._note_election(role, leads_on=leads_on)
        self._role, self._term, self._leader = role, term, leader
        node.scheduler.wake(Task.SNAPSHOTS)
        node.scheduler.wake_at_tick(*TIMERS)
        node.refresh_header()
        if led and not leads_on:
            self._router.on_leadership_lost()
            self._membership.give_up("is no longer the leader")
        if leader != before:
            node.events.on_leader(term, leader)
        if leader is not None:
            # The same server may have been elected again: what it had accepted may be lost.
            self._router.on_leader(leader)

    def _note_election(self, role: Role, *, leads_on: bool) -> None:
        """Note when an election of this node began, and when it was won."""
        now_ms = self._node.now_ms
        if role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
            if self._role in (Role.FOLLOWER, Role.LEADER):
                self.election_started_ms = now_ms
        elif role is Role.LEADER and not leads_on:
            if self._role is Role.FOLLOWER:
                self.election_started_ms = now_ms
            self.election_won_ms = now_ms
