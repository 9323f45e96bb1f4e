"""Election timeouts double while terms pass without a leader, and return once a leader works."""

from dataclasses import replace

import pytest

from raftcache.node.settings_file import options_of, tick_ms_of
from raftcache.raft.election_timeout import backed_off
from raftcache.raft.messages import PreVote, PreVoteResponse, RequestVote, RequestVoteResponse
from raftcache.raft.types import RaftOptions
from raftcache.settings import SharedSettings

from .builders import append, core, of, success, tick, turn, vote_request, win_pre_vote

TIMEOUT, LIMIT = 6, 60
OPTIONS = RaftOptions(
    heartbeat_ticks=2,
    election_ticks_min=TIMEOUT,
    election_ticks_max=TIMEOUT,
    backoff_ticks_max=LIMIT,
)


def ticks_until(raft, condition):
    """Tick until the condition holds for the messages of a tick."""
    return next(count for count in range(1, 2 * LIMIT) if condition(tick(raft, 1)))


def ticks_until_pre_vote(raft):
    return ticks_until(raft, lambda messages: of(messages, PreVote))


def campaign(raft, times):
    """Begin elections that get no vote; return the ticks before each of them."""
    waits = []
    for _ in range(times):
        waits.append(ticks_until_pre_vote(raft))
        win_pre_vote(raft)
    return waits


def leader_after(*, elections):
    raft = core(options=OPTIONS)
    campaign(raft, elections)
    turn(raft, RequestVoteResponse("n2", "n1", raft.current_term, vote_granted=True))
    assert raft.is_leader
    return raft


def test_the_timeout_of_a_candidate_doubles_after_the_first_retry_up_to_the_limit():
    assert campaign(core(options=OPTIONS), 7) == [6, 6, 12, 24, 48, 60, 60]


def test_a_candidate_repeats_unanswered_requests_after_each_configured_timeout():
    """Otherwise one lost message would cost the whole timeout that has backed off."""
    raft = core(options=OPTIONS)
    campaign(raft, 3)
    turn(raft, RequestVoteResponse("n2", "n1", 3, vote_granted=False))

    sent = [
        (count, request.target, request.term)
        for count in range(1, 4 * TIMEOUT + 1)
        for request in of(tick(raft, 1), RequestVote)
    ]

    assert sent == [(6, "n3", 3), (12, "n3", 3), (18, "n3", 3)]


def test_a_voter_backs_off_like_its_candidate():
    raft = core(options=OPTIONS)
    waits = []
    for term in range(1, 7):
        turn(raft, vote_request("n2", term=term))
        waits.append(ticks_until_pre_vote(raft))

    assert waits == [6, 12, 24, 48, 60, 60]


@pytest.mark.parametrize("limit", [0, TIMEOUT - 1, TIMEOUT])
def test_a_timeout_at_or_above_the_limit_stays(limit):
    raft = core(options=replace(OPTIONS, backoff_ticks_max=limit))

    assert campaign(raft, 5) == [TIMEOUT] * 5


def test_a_server_that_is_alone_keeps_its_timeout():
    raft = core(options=OPTIONS)

    assert {ticks_until_pre_vote(raft) for _ in range(50)} == {TIMEOUT}


def test_terms_that_a_server_has_missed_are_no_failed_elections():
    raft = core(options=OPTIONS)

    turn(raft, PreVoteResponse("n2", "n1", 100, candidate_term=1, vote_granted=False))

    assert raft.current_term == 100
    assert campaign(raft, 3) == [6, 6, 12]


def test_a_server_backs_off_although_no_request_for_its_vote_arrives():
    """On slow disks, a term often ends before its candidate has stored its own vote."""
    raft = core("n1", 1, options=OPTIONS)
    waits = []
    for term in range(2, 7):
        turn(raft, PreVoteResponse("n2", "n1", term, candidate_term=term, vote_granted=False))
        waits.append(ticks_until_pre_vote(raft))

    assert waits == [6, 6, 12, 24, 48]


def test_a_late_vote_in_a_term_with_a_leader_does_not_count():
    raft = core(options=OPTIONS)

    turn(raft, append("n2", term=1), vote_request("n3", term=1))

    assert raft.state.voted_for == "n3"
    assert campaign(raft, 3) == [6, 6, 12]


def test_a_repeated_request_for_a_vote_counts_once():
    raft = core(options=OPTIONS)

    turn(raft, vote_request("n2", term=100), vote_request("n2", term=100))

    assert ticks_until_pre_vote(raft) == TIMEOUT


def test_a_message_of_a_leader_ends_the_backoff():
    raft = core(options=OPTIONS)
    campaign(raft, 5)

    turn(raft, append(term=raft.current_term))

    assert campaign(raft, 3) == [6, 6, 12]


def test_a_message_of_a_former_leader_does_not_end_the_backoff():
    raft = core(options=OPTIONS)
    campaign(raft, 5)

    turn(raft, append(term=raft.current_term - 1))

    assert ticks_until_pre_vote(raft) == LIMIT


@pytest.mark.parametrize(("elections", "ticks"), [(1, 6), (2, 12), (4, 48), (5, 60)])
def test_a_new_leader_waits_for_its_first_contact_as_long_as_for_its_votes(elections, ticks):
    raft = leader_after(elections=elections)

    assert ticks_until(raft, lambda _: not raft.is_leader) == ticks


def test_a_commit_ends_the_backoff_of_the_leader():
    raft = leader_after(elections=5)

    turn(raft, success("n2", term=5, match_index=1))

    assert ticks_until(raft, lambda _: not raft.is_leader) == TIMEOUT
    assert campaign(raft, 3) == [6, 6, 12]


def test_a_transfer_is_aborted_after_the_configured_timeout_despite_the_backoff():
    raft = leader_after(elections=5)

    raft.transfer_leadership("n2")

    assert ticks_until(raft, lambda _: raft.accepts_proposals) == TIMEOUT


@pytest.mark.parametrize(
    ("heartbeat_ms", "configured_ms", "grown_ms"),
    [
        (5, (15, 30), (2_500, 5_000)),
        (50, (150, 300), (2_500, 5_000)),
        (100, (1_000, 2_000), (2_500, 5_000)),
        (1_500, (4_500, 9_000), (4_500, 9_000)),
    ],
)
def test_timeouts_grow_to_five_seconds_and_keep_their_spread(heartbeat_ms, configured_ms, grown_ms):
    settings = SharedSettings(
        heartbeat_ms=heartbeat_ms,
        election_timeout_min_ms=configured_ms[0],
        election_timeout_max_ms=configured_ms[1],
    )
    options = options_of(settings)
    state = core(options=options).state
    state.terms_without_leader = 1_000_000

    limits = options.election_ticks_min, options.election_ticks_max

    assert tuple(backed_off(state, ticks) * tick_ms_of(settings) for ticks in limits) == grown_ms
