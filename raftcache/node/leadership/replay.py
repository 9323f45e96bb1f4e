"""Stops a node with a long replay from leading while another node could answer.

Votes depend on the log, and not on how much of it is applied (§5.4.1). So a node can win an
election with minutes of replay ahead, during which it would answer no client. It may have the only
complete log, so it does campaign, and then transfers the leadership (thesis §3.10).
"""

from raftcache.node.context import NodeContext
from raftcache.raft import transfer
from raftcache.raft.types import Index, ServerId

REPLAY_TIMEOUTS = 2
"""A replay is long if a committed entry has waited this many election timeouts to be applied."""
SUCCESSOR_TIMEOUTS = 2 * REPLAY_TIMEOUTS
"""A successor must be fit for so long that it would have reported a replay of its own."""


class ReplayWatch:
    """Measures how long committed entries wait to be applied.

    It reads the clock, because the long turns of a replay count as one tick each.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._raft = node.raft
        self._timeout_ms = node.raft.state.options.election_ticks_max * node.tick_ms
        self._awaited: Index = 0
        self._awaited_since_ms = 0
        self._successor: ServerId | None = None
        self._successor_since_ms = 0

    def on_tick(self) -> None:
        """Report a long replay, and transfer the leadership if that is due."""
        state = self._raft.state
        now_ms = self._node.now_ms
        if state.last_applied >= self._awaited:
            self._awaited, self._awaited_since_ms = state.commit_index, now_ms
        state.is_replaying = now_ms - self._awaited_since_ms >= REPLAY_TIMEOUTS * self._timeout_ms

        successor = self._find_successor()
        if successor != self._successor:
            self._successor, self._successor_since_ms = successor, now_ms
        if successor and now_ms - self._successor_since_ms >= SUCCESSOR_TIMEOUTS * self._timeout_ms:
            self._raft.transfer_leadership(successor)

    def _find_successor(self) -> ServerId | None:
        """Return a fit voter, if this leader is still applying entries of earlier terms."""
        state = self._raft.state
        is_blocked = state.last_applied < state.term_start_index <= state.commit_index
        if not is_blocked or not self._raft.accepts_proposals:
            return None
        target = transfer.best_target(state)
        if target is None:
            return None
        progress = state.progress[target]
        has_log = progress.match_index >= state.term_start_index
        return target if has_log and progress.fit_to_lead and not progress.is_replaying else None
