"""Starts an election before the timeout when the leader's process has ended.

This is an extension of the paper. The caller knows that a process has ended because its host
refuses connections to its port. Servers that are silent, slow or partitioned are left to the
timeouts. A wrong report costs one election at most. The rules for votes (§5.2, §5.4.1) do not
change, because this module neither grants nor counts any.

A server whose leader has ended may start one pre-election for each leader and term. Until its
election timeout it asks the servers that still hear the leader again with every tick. A server that
has just promised its vote to another one waits first.
"""

from . import election, roles
from .messages import PreVote
from .state import RaftState
from .types import Role, ServerId

GIVE_WAY_TICKS = 3
"""How long a server waits for another one's pre-election, disk write and request for votes."""


def on_disconnected(state: RaftState, server_id: ServerId) -> bool:
    """Forget the leader of the current term if it is ``server_id``; other servers don't matter.

    Returns:
        Whether :func:`campaign` would do anything, now or after a pause.
    """
    if state.role is Role.FOLLOWER and state.leader_id == server_id:
        roles.lose_leader(state)
        state.early.leader_id = server_id
    return _may_campaign(state)


def campaign(state: RaftState) -> None:
    """Start a pre-election now, or after the pause that another server was given."""
    if not _may_campaign(state):
        return
    if state.early.pause_ticks:
        state.early.waiting = True
        return
    leader = state.early.leader_id
    assert leader is not None, "_may_campaign looked"
    roles.become_pre_candidate(state, f"connection refused: {leader} is gone")
    state.early.under_way = True
    state.early.last = (leader, state.current_term)
    election.start_pre_election(state)


def handle_pre_vote(state: RaftState, message: PreVote) -> None:
    """Respond, and wait for a candidate that may win, so that the two do not split the votes."""
    if not election.handle_pre_vote(state, message):
        return
    if not state.configuration.is_voter(message.source):
        return  # It can't win, as far as this server knows, so it splits no votes.
    early = state.early
    if state.role is Role.PRE_CANDIDATE:
        was_early = early.under_way
        if not election.give_way(state, message):
            return
        if was_early:
            early.last = None
            early.waiting = True
    if early.leader_id is not None:
        early.pause_ticks = GIVE_WAY_TICKS


def on_tick(state: RaftState) -> None:
    """Ask the servers again that still heard the leader; or start when the pause is over."""
    early = state.early
    if early.under_way:
        assert state.role is Role.PRE_CANDIDATE, "only a pre-candidate asks around"
        election.emit_pre_votes(state)
    elif early.pause_ticks:
        early.pause_ticks -= 1
        if early.waiting and not early.pause_ticks:
            early.waiting = False
            campaign(state)


def _may_campaign(state: RaftState) -> bool:
    leader = state.early.leader_id
    return (
        leader is not None
        and state.role is Role.FOLLOWER
        and state.is_electable()
        and not state.early.waiting
        and state.early.last != (leader, state.current_term)
    )
