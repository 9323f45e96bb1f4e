"""Linearizable reads without a log entry: ReadIndex (thesis §6.4).

A read may be answered from the state machine once (1) the leader has committed an entry of its
own term, (2) a majority has confirmed *after the read arrived* that it still leads, and (3)
everything that was committed when the round began is applied. All reads that wait share one round;
the next round starts when it is decided. During a read lease (``lease``), an earlier round takes
the place of (2).

The leader asks only a majority: the servers that answered first when all were asked, which happens
once per heartbeat interval. If they have not confirmed a round by the next tick, it asks all.

A follower asks the leader for a read index, and answers from its own state machine once it has
applied that entry. One request covers all reads since the previous request. The leader keeps only
the newest request of each follower, because its response is valid for the older requests too. The
numbers of requests rise, and begin at random with each start of a server, so that a late response
to its former process is ignored. All requests end with the term.
"""

from collections.abc import Sequence
from typing import Any

from . import fast_quorum, lease, replication
from .configuration import has_quorum
from .messages import ReadIndex, ReadIndexResponse
from .state import RaftState
from .types import Index, Role, ServerId

NUMBER_BITS = 31
"""The first number has a random upper half of 62 bits, so that no number is used twice."""


def request(state: RaftState, context: Any) -> None:
    """Queue a read for the next round or request. ``ready`` returns its ``context``."""
    state.read_waiting.append(context)


def handle_read_index(state: RaftState, message: ReadIndex) -> None:
    """Queue a follower's request for the next round; refuse it if this server does not lead.

    Assumes that ``core`` has settled the terms: the message has the current term.
    """
    assert message.term == state.current_term, "terms are settled first"
    if state.role is Role.LEADER:
        newest = state.follower_reads.get(message.source, message.number)
        state.follower_reads[message.source] = max(newest, message.number)
    else:
        # This server stepped down in this term, and can't lead it again.
        state.after_persist.append(
            ReadIndexResponse(*state.header(message.source), message.number, read_index=0)
        )


def handle_read_index_response(state: RaftState, message: ReadIndexResponse) -> None:
    """Release the reads that the response covers, or refuse them.

    Assumes that ``core`` has checked the term: requests of older terms were refused.
    """
    requests = state.read_requests
    if message.number > requests.last_number:
        return  # A former process of this server sent the request.
    answered = [number for number in requests.sent if number <= message.number]
    contexts = [context for number in answered for context in requests.sent.pop(number)]
    if not contexts:
        return
    if message.read_index:
        state.reads_released.append((message.read_index, contexts))
    else:
        state.reads_refused.extend(contexts)


def on_tick(state: RaftState) -> None:
    """Mark what was not answered in time, so that it is repeated.

    A leader asks all servers about a round that is not confirmed yet. A follower repeats its
    request after a heartbeat interval, because the request or its response may be lost.
    """
    state.read_ticks += 1
    state.read_is_due = state.read_under_way is not None and not state.read_asks_all
    requests = state.read_requests
    if requests.sent:
        requests.ticks += 1
        requests.is_due = requests.ticks >= state.options.heartbeat_ticks


def run_rules(state: RaftState) -> None:
    """Run the rules of this file in their order, if there are reads."""
    if state.read_waiting or state.follower_reads or state.read_under_way is not None:
        rule_release_reads(state)
        if not state.holds_reads:
            rule_use_lease(state)
            rule_start_round(state)
        rule_release_reads(state)  # A lone voter confirms its own round.
        rule_ask_all(state)
        rule_ask_leader(state)


def rule_ask_leader(state: RaftState) -> None:
    """Send one request for all reads that wait at a follower.

    Not before the current term is durable, because the request contains it.
    """
    requests = state.read_requests
    if (
        not (state.read_waiting or requests.is_due)
        or state.role is not Role.FOLLOWER
        or state.leader_id is None
        or state.hard_state != state.persisted_hard_state
    ):
        return
    if not requests.last_number:
        requests.last_number = (
            1 << NUMBER_BITS | state.random.getrandbits(NUMBER_BITS)
        ) << NUMBER_BITS
    requests.last_number += 1
    requests.sent[requests.last_number], state.read_waiting = state.read_waiting, []
    requests.ticks = 0
    requests.is_due = False
    state.messages.append(ReadIndex(*state.header(state.leader_id), requests.last_number))


def rule_release_reads(state: RaftState) -> None:
    """Release the reads of a round that a majority has confirmed."""
    if state.role is not Role.LEADER or state.read_under_way is None:
        return
    number, read_index, contexts = state.read_under_way
    if has_quorum(
        state.configuration,
        lambda voter: voter == state.server_id or state.progress[voter].read_round >= number,
    ):
        state.read_under_way = None
        lease.on_round_confirmed(state)
        if state.read_asks_all:
            state.read_quorum = _first_majority(state, number)
        if contexts:
            state.reads_released.append((read_index, contexts))
        _answer_followers(state, state.follower_reads_under_way, read_index)


def rule_use_lease(state: RaftState) -> None:
    """Release the reads that wait if this server has a read lease, and renew it in advance.

    Only reads renew it, so an idle cluster sends nothing for it.
    """
    if not (state.read_waiting or state.follower_reads) or not (left_us := lease.left_us(state)):
        return
    if state.read_waiting:
        state.reads_released.append((state.commit_index, state.read_waiting))
        state.reads_leased, state.read_waiting = state.read_waiting, []
    if state.follower_reads:
        readers = sorted(state.follower_reads.keys() & state.progress.keys())
        fast_quorum.release_committed(state, readers)
        for peer in readers:  # They need the commit index to apply the entries.
            replication.emit_append_entries(state, peer, state.progress[peer], ())
        _answer_followers(state, state.follower_reads, state.commit_index)
    if left_us < lease.RENEW_US and state.read_under_way is None:
        _start_round(state)


def rule_start_round(state: RaftState) -> None:
    """Start one round for all reads that wait.

    Not before an entry of the own term is committed: until then the leader does not know what
    its predecessors committed (thesis §6.4, step 1).
    """
    if (
        state.role is not Role.LEADER
        or not (state.read_waiting or state.follower_reads)
        or state.read_under_way is not None
        or state.commit_index < state.term_start_index
    ):
        return
    _start_round(state)


def _start_round(state: RaftState) -> None:
    state.read_round += 1
    lease.on_round_started(state)
    state.read_under_way = (state.read_round, state.commit_index, state.read_waiting)
    state.read_waiting = []
    state.follower_reads_under_way, state.follower_reads = state.follower_reads, {}
    members = state.progress  # Some may have been removed since.
    quorum = [peer for peer in state.read_quorum if peer in members]
    readers = [peer for peer in state.follower_reads_under_way if peer in members]
    fast_quorum.release_committed(state, readers)
    is_time = state.read_ticks >= state.options.heartbeat_ticks
    if is_time or not _are_majority(state, quorum):
        _ask_all(state)
    else:
        state.read_asks_all = False
        # A follower that reads gets the committed entries before the answer, and need not wait.
        for peer in sorted({*quorum, *readers}):
            replication.emit_append_entries(state, peer, members[peer], ())


def rule_ask_all(state: RaftState) -> None:
    """Ask the other servers too if the first ones have not answered in time."""
    if state.read_is_due and state.read_under_way is not None:
        _ask_all(state)


def _ask_all(state: RaftState) -> None:
    state.read_asks_all = True
    state.read_is_due = False
    state.read_ticks = 0
    for peer in state.peers():
        # Lost ones are repeated by the heartbeats, which carry the round as well.
        replication.emit_append_entries(state, peer, state.progress[peer], ())


def _first_majority(state: RaftState, number: int) -> tuple[ServerId, ...]:
    """Return a smallest majority of the servers that have confirmed a round."""
    chosen: list[ServerId] = []
    for peer in state.peers():
        if state.progress[peer].read_round >= number and not _are_majority(state, chosen):
            chosen.append(peer)
    return tuple(chosen)


def _are_majority(state: RaftState, others: Sequence[ServerId]) -> bool:
    """Return whether this server and the others are a majority."""
    return has_quorum(
        state.configuration, lambda voter: voter == state.server_id or voter in others
    )


def _answer_followers(state: RaftState, requests: dict[ServerId, int], read_index: Index) -> None:
    """Send a confirmed read index to the followers that wait for it, and forget their requests."""
    for peer, number in sorted(requests.items()):
        state.messages.append(ReadIndexResponse(*state.header(peer), number, read_index))
    requests.clear()
