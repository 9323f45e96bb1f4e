"""Raft's invariants, checked after each step of a single server."""

from collections.abc import Sequence

from orchestrator.verification.simulation.invariants.raft_state import (
    ClusterChecks,
    _check_log_matching,
    check,
    check_step,
)
from orchestrator.verification.simulation.world.process_history import Snapshot
from raftcache.raft.state import RaftState
from raftcache.raft.types import Role


class StepChecks(ClusterChecks):
    """The invariants across servers, for the changes of one step."""

    def check_changed(
        self, before: Snapshot, state: RaftState, others: Sequence[RaftState]
    ) -> None:
        """Check the changes of one step of one server."""
        check(state)
        check_step(before, state)
        self._check_committed(state, before.commit_index + 1)
        if state.role is Role.LEADER and before.role is not Role.LEADER:
            self.check_leader(state)
        if before.entries != tuple(state.log.entries):
            for other in others:
                _check_log_matching(state, other)
