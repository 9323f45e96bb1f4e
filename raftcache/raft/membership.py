"""Cluster membership by joint consensus (§6, thesis chapter 4).

A change of the voters takes two entries. The first contains both sets of voters. As soon as it is
in a server's log, that server needs a majority of each. When it is committed, the leader or its
successor appends the second entry, which contains only the new voters. Learners replicate the log,
but do not vote. A change that does not affect the voters is a single entry.

Rules of this file: there is one change at a time, and none before an entry of the leader's own term
is committed. A leader that is no voter any more leads until the change is complete, without
counting itself, and then transfers the leadership.
"""

import msgspec

from . import lease, replication, roles, transfer
from .configuration import Configuration, encode_configuration, incarnation_of
from .state import Progress, RaftState
from .types import EntryKind, Index, Role, ServerId


class ChangeRefused(Exception):  # noqa: N818 - named like `Refused`
    """A configuration change was refused, and nothing was appended. ``reason`` explains it."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


def change(state: RaftState, target: Configuration) -> Index:
    """Append the entry that begins the change to ``target``.

    Raises:
        ChangeRefused: the change can't start now, or ``target`` is invalid.
    """
    assert not target.is_joint, "the joint configuration is created here"
    reason = _refusal(state, target)
    if reason:
        raise ChangeRefused(reason)
    present = state.configuration
    target = _in_order(target, incarnation_mark=present.incarnation_mark)
    if target.voters == present.voters:
        return _append(state, target)
    joint = msgspec.structs.replace(
        target,
        voters_outgoing=present.voters,
        # The leader needs the endpoints of the former voters until the change is complete.
        members=(
            *target.members,
            *(member for member in present.members if target.member(member.server_id) is None),
        ),
    )
    return _append(state, _in_order(joint))


def is_in_progress(state: RaftState) -> bool:
    """Return whether a change is not complete, as far as this server knows."""
    index, configuration = state.configurations[-1]
    return configuration.is_joint or index > state.commit_index


def may_take_part(state: RaftState, server_id: ServerId) -> bool:
    """Return whether to accept messages of a server: it is or may be a member (§6, thesis §4.1).

    A server that lacks the newest entries must accept leaders and candidates that it does not know
    yet, or it might never get those entries. Configuration entries assign incarnations in rising
    order. A server that is newer than all known servers is therefore accepted. An older server that
    is not a member was removed, and is refused. A removed leader is accepted until there is
    another.
    """
    if server_id == state.leader_id:
        return True
    for index, configuration in reversed(state.configurations):
        if configuration.takes_part(server_id):
            return True
        if index <= state.commit_index:
            # Without any configuration, this server has just joined and does not know the members.
            is_newer = incarnation_of(server_id) > configuration.highest_incarnation()
            return is_newer or not configuration.voters
    return False


def rule_complete_change(state: RaftState) -> None:
    """Leave a committed joint configuration; transfer the leadership if this leader was removed.

    It need not be the leader that began the change.
    """
    if state.role is not Role.LEADER:
        return
    index, configuration = state.configurations[-1]
    if index > state.commit_index or state.commit_index < state.term_start_index:
        return
    # During a transfer the leader appends nothing, because the target must have every entry.
    if configuration.voters_outgoing:
        if state.transfer_target is None:
            _append(state, _in_order(msgspec.structs.replace(configuration, voters_outgoing=())))
    elif not configuration.is_voter(state.server_id) and state.transfer_target is None:
        _transfer_after_removal(state)


def _refusal(state: RaftState, target: Configuration) -> str:
    """Return why this change can't start now; empty: it can."""
    if state.role is not Role.LEADER:
        return "this server does not lead: ask the leader"
    if state.transfer_target is not None:
        return f"the leadership is being handed to {state.transfer_target}: ask the next leader"
    if state.commit_index < state.term_start_index:
        # Otherwise two leaders could change the configuration concurrently (Ongaro's note of 2015).
        return "no entry of this leader's term is committed yet: try again in a moment"
    if is_in_progress(state):
        return "another change is under way: wait until it is complete"
    if not target.voters:
        return "nobody would vote: keep at least one voter"
    both = sorted(set(target.voters) & set(target.learners))
    if both:
        return f"{', '.join(both)} can't be voter and learner at once: choose one"
    return ""


def _append(state: RaftState, configuration: Configuration) -> Index:
    """Append a configuration, which is in force from this moment on (§6)."""
    data = encode_configuration(configuration)
    index = replication.propose(state, EntryKind.CONFIGURATION, data)
    state.configurations.append((index, configuration))
    lease.end(state)  # The nodes that promised need not be a majority of the new voters.
    present = state.progress
    # A new server gets this entry first, and its response tells where its log ends.
    state.progress = {
        peer: present.get(peer) or Progress(next_index=index) for peer in state.peers()
    }
    state.emit_trace("configured", index=index, **configuration.describe())
    return index


def _transfer_after_removal(state: RaftState) -> None:
    """Transfer the leadership after the removal of this leader was committed (§4.2.2).

    First all servers receive the commit index, because this leader sends no later message.
    """
    for peer, progress in state.progress.items():
        replication.emit_append_entries(state, peer, progress, ())
    target = transfer.best_target(state)
    if target is None:
        roles.become_follower(state, state.current_term, None)
    else:
        transfer.start(state, target)


def _in_order(configuration: Configuration, *, incarnation_mark: int = 0) -> Configuration:
    """Return the configuration sorted, with the members that take part and no others."""
    everyone = configuration.everyone()
    members = [member for member in configuration.members if member.server_id in everyone]
    return msgspec.structs.replace(
        configuration,
        voters=tuple(sorted(set(configuration.voters))),
        learners=tuple(sorted(set(configuration.learners))),
        members=tuple(sorted(members, key=lambda member: member.server_id)),
        incarnation_mark=max(configuration.incarnation_mark, incarnation_mark),
    )
