"""Read leases (thesis §6.4.1): each step of the argument in docs/internals/raft.md."""

import pytest

from raftcache.raft import lease
from raftcache.raft.configuration import Configuration
from raftcache.raft.core import Raft
from raftcache.raft.lease import LEASE_US, RENEW_US, USABLE_US
from raftcache.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Message,
    ReadIndex,
    ReadIndexResponse,
    RequestVoteResponse,
    TimeoutNow,
)

from .builders import (
    FIVE,
    OPTIONS,
    THREE,
    core,
    leader,
    of,
    only,
    persist,
    settled,
    success,
    time_out,
    vote_request,
    win_pre_vote,
)

BEGIN_US = 1_000_000


def at(raft: Raft, now_us: int, *messages: Message) -> list[Message]:
    """Deliver messages at this time and finish the disk writes; return the messages sent."""
    for message in messages:
        raft.step(message)
    sent: list[Message] = []
    while True:
        ready = raft.ready(now_us)
        persist(raft, ready)
        sent += ready.messages + ready.after_persist
        if ready.mark is None:
            return sent


def begin_round(raft: Raft, now_us: int = BEGIN_US) -> list[AppendEntries]:
    raft.read_index("first")
    return of(at(raft, now_us), AppendEntries)


def confirm(raft: Raft, now_us: int, *voters: str) -> None:
    state = raft.state
    fields = {"term": state.current_term, "match_index": 2, "read_round": state.read_round}
    at(raft, now_us, *(success(voter, **fields) for voter in voters))


def relying(voters: tuple[str, ...] = THREE) -> Raft:
    """Return the leader of term 2, which relies on the promises of all servers."""
    raft = settled(voters)
    raft.rely_on_promises(frozenset(FIVE))
    return raft


def holder() -> Raft:
    """Return a leader with a lease from a round that began at ``BEGIN_US``."""
    raft = relying()
    begin_round(raft)
    confirm(raft, BEGIN_US, "n2")
    return raft


def reads_at_once(raft: Raft, now_us: int) -> bool:
    raft.read_index("read")
    ready = raft.ready(now_us)
    is_released = (raft.state.commit_index, ["read"]) in ready.reads_released
    assert list(ready.reads_leased) == (["read"] if is_released else [])
    return is_released


def heartbeat(*, wants_lease: bool = True, prev: tuple[int, int] = (1, 1)) -> AppendEntries:
    return AppendEntries("n2", "n1", 1, *prev, (), 1, read_round=1, wants_lease=wants_lease)


def promised() -> Raft:
    """Return n1, which has promised at ``BEGIN_US``, and was then told that its leader is gone."""
    raft = core("n1", 1)
    at(raft, BEGIN_US, heartbeat())
    raft.peer_disconnected("n2")
    return raft


VOTE_REQUEST = vote_request("n3", term=2, last=(1, 1))


def test_the_lease_is_within_20_ms_and_allows_for_clocks_that_differ_by_a_quarter() -> None:
    assert 10_000 <= USABLE_US <= LEASE_US / 1.25 <= 16_000


@pytest.mark.parametrize("delay_us", [0, 5_000, USABLE_US - 2])
@pytest.mark.parametrize(("age_us", "is_valid"), [(USABLE_US - 1, True), (USABLE_US, False)])
def test_a_lease_counts_from_the_start_of_its_round(
    delay_us: int, age_us: int, *, is_valid: bool
) -> None:
    raft = relying()
    assert [one.wants_lease for one in begin_round(raft)] == [True, True]
    confirm(raft, BEGIN_US + delay_us, "n2")

    assert reads_at_once(raft, BEGIN_US + age_us) == is_valid


def test_a_round_that_is_confirmed_late_gives_no_lease() -> None:
    raft = relying()
    begin_round(raft)
    confirm(raft, BEGIN_US + USABLE_US, "n2")

    assert not reads_at_once(raft, BEGIN_US + USABLE_US)


def test_a_lease_needs_the_answers_of_a_majority() -> None:
    raft = relying(FIVE)
    begin_round(raft)
    confirm(raft, BEGIN_US, "n2")
    assert not lease.left_us(raft.state)

    confirm(raft, BEGIN_US, "n3")
    assert reads_at_once(raft, BEGIN_US)


def test_a_lease_needs_a_committed_entry_of_the_own_term() -> None:
    raft = leader(1, term=1)
    raft.rely_on_promises(frozenset(THREE))

    assert begin_round(raft) == []
    at(raft, BEGIN_US, success("n2", term=2, match_index=1))
    assert not reads_at_once(raft, BEGIN_US)


def test_a_read_under_a_lease_sees_what_was_committed_since_the_round() -> None:
    raft = holder()
    index = raft.propose(b"write")
    at(raft, BEGIN_US)

    raft.step(success("n2", term=2, match_index=index))
    raft.read_index("read")

    assert raft.ready(BEGIN_US + 1).reads_released == [(index, ["read"])]


def test_a_follower_gets_its_read_index_and_the_commit_index_without_a_round() -> None:
    raft = holder()
    index = raft.propose(b"write")
    at(raft, BEGIN_US)
    at(raft, BEGIN_US, success("n2", term=2, match_index=index))

    sent = at(raft, BEGIN_US + 1, ReadIndex("n3", "n1", 2, 7))

    assert only(sent, ReadIndexResponse) == ReadIndexResponse("n1", "n3", 2, 7, index)
    assert {(one.target, one.leader_commit) for one in of(sent, AppendEntries)} == {("n3", index)}
    assert raft.state.read_round == 1
    assert of(at(raft, BEGIN_US + USABLE_US, ReadIndex("n3", "n1", 2, 8)), ReadIndexResponse) == []


def test_reads_renew_the_lease_in_advance_with_one_round_for_many() -> None:
    raft = holder()
    times = range(BEGIN_US, BEGIN_US + 10 * (USABLE_US - RENEW_US), 100)

    for now_us in times:
        assert reads_at_once(raft, now_us)
        confirm(raft, now_us + 50, "n2")

    assert raft.state.read_round == 10


def test_a_read_may_skip_the_rules_unless_the_lease_has_ended_or_needs_a_renewal() -> None:
    raft, renew_us, end_us = holder(), BEGIN_US + USABLE_US - RENEW_US, BEGIN_US + USABLE_US
    assert not relying().may_read_at_once(0)
    assert raft.may_read_at_once(renew_us)
    assert not raft.may_read_at_once(renew_us + 1)

    assert reads_at_once(raft, renew_us + 1)

    assert raft.may_read_at_once(end_us - 1)
    assert not raft.may_read_at_once(end_us)


def test_a_leader_without_reads_asks_for_no_lease() -> None:
    raft = holder()
    raft.propose(b"write")
    sent = []

    for number in range(OPTIONS.election_ticks_max - 1):
        raft.tick()
        sent += at(raft, BEGIN_US + number * 10_000)

    assert {(one.read_round, one.wants_lease) for one in sent} == {(1, False)}


def test_no_lease_is_asked_for_unless_all_voters_keep_promises() -> None:
    raft = settled()
    raft.rely_on_promises(frozenset(("n1", "n2")))

    assert [one.wants_lease for one in begin_round(raft)] == [False, False]
    confirm(raft, BEGIN_US, "n2")
    assert not reads_at_once(raft, BEGIN_US)


def test_a_round_gives_no_lease_if_a_voter_did_not_keep_promises_during_it() -> None:
    raft = relying()
    begin_round(raft)
    raft.rely_on_promises(frozenset(("n1", "n3")))
    raft.step(success("n2", term=2, match_index=2, read_round=1))
    raft.rely_on_promises(frozenset(THREE))

    assert not reads_at_once(raft, BEGIN_US)


def test_a_leader_that_steps_down_has_no_lease() -> None:
    raft = holder()

    raft.step(vote_request("n3", term=3, last=(2, 2), transfer=True))

    assert not raft.may_read_at_once(BEGIN_US)
    assert not reads_at_once(raft, BEGIN_US)


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_a_change_of_the_configuration_ends_the_lease_and_that_of_the_present_round(
    *,
    is_confirmed: bool,
) -> None:
    raft = relying()
    begin_round(raft)
    if is_confirmed:
        confirm(raft, BEGIN_US, "n2")

    raft.change_configuration(Configuration(voters=("n1", "n2", "n4")))
    confirm(raft, BEGIN_US, "n2")

    assert not reads_at_once(raft, BEGIN_US)


def test_a_lease_in_a_joint_configuration_needs_both_majorities() -> None:
    raft = relying()
    raft.change_configuration(Configuration(voters=("n1", "n4", "n5")))
    begin_round(raft)
    confirm(raft, BEGIN_US, "n4", "n5")
    assert not lease.left_us(raft.state)

    confirm(raft, BEGIN_US, "n2")
    assert reads_at_once(raft, BEGIN_US)


@pytest.mark.parametrize("keepers", [THREE, ("n1", "n4", "n5")])
def test_a_joint_configuration_needs_the_promises_of_old_and_new_voters(
    keepers: tuple[str, ...],
) -> None:
    raft = settled()
    raft.rely_on_promises(frozenset(keepers))
    raft.change_configuration(Configuration(voters=("n1", "n4", "n5")))

    assert {one.wants_lease for one in begin_round(raft)} == {False}


def test_a_leader_that_has_sent_timeout_now_uses_no_lease_for_the_rest_of_its_term() -> None:
    raft = holder()
    raft.transfer_leadership("n2")
    only(at(raft, BEGIN_US), TimeoutNow)
    assert not reads_at_once(raft, BEGIN_US)

    for _ in range(OPTIONS.election_ticks_min):
        raft.tick()
        confirm(raft, BEGIN_US, "n3")
    assert raft.accepts_proposals
    assert not any(one.wants_lease for one in begin_round(raft))
    confirm(raft, BEGIN_US, "n3")

    assert not reads_at_once(raft, BEGIN_US)


def test_a_voter_sends_its_vote_only_when_its_promise_has_ended() -> None:
    """The report that the leader is gone may be wrong. This server has no leases of its own."""
    raft = promised()

    assert at(raft, BEGIN_US + 1, VOTE_REQUEST) == []
    assert lease.vote_delay_us(raft.state) == LEASE_US - 1
    assert at(raft, BEGIN_US + LEASE_US - 1, VOTE_REQUEST) == []
    assert only(at(raft, BEGIN_US + LEASE_US), RequestVoteResponse).vote_granted
    assert lease.vote_delay_us(raft.state) == 0


@pytest.mark.parametrize("prev", [(0, 0), (1, 1), (9, 1)])
def test_every_answer_to_a_round_is_a_promise(prev: tuple[int, int]) -> None:
    raft = core("n1", 1)
    at(raft, 0, heartbeat(wants_lease=False))

    answer = only(at(raft, BEGIN_US, heartbeat(prev=prev)), AppendEntriesResponse)

    assert answer.read_round == 1
    assert raft.state.promise.until_us == BEGIN_US + LEASE_US


def test_a_promise_holds_for_a_vote_request_of_the_same_turn() -> None:
    raft = core("n1", 1)
    raft.step(heartbeat())
    raft.peer_disconnected("n2")

    assert of(at(raft, BEGIN_US, VOTE_REQUEST), RequestVoteResponse) == []


def test_ticks_do_not_end_a_promise() -> None:
    raft = promised()
    for _ in range(10 * OPTIONS.election_ticks_max):
        raft.tick()

    assert of(at(raft, BEGIN_US + 1, VOTE_REQUEST), RequestVoteResponse) == []


def test_a_vote_that_has_waited_still_waits_for_the_disk() -> None:
    raft = promised()
    raft.step(VOTE_REQUEST)
    raft.ready(BEGIN_US)

    ready = raft.ready(BEGIN_US + LEASE_US)

    assert ready.messages == []
    assert only(ready.after_persist, RequestVoteResponse).vote_granted


def test_a_candidate_does_not_lead_before_its_own_promise_has_ended() -> None:
    raft = promised()
    time_out(raft)
    win_pre_vote(raft)

    at(raft, BEGIN_US + LEASE_US - 1, RequestVoteResponse("n3", "n1", 2, vote_granted=True))
    assert not raft.is_leader
    assert lease.vote_delay_us(raft.state) == 1

    at(raft, BEGIN_US + LEASE_US)
    assert raft.is_leader


def test_a_server_that_has_restarted_honours_what_it_may_have_promised() -> None:
    raft = core("n1", 1)
    raft.honour_earlier_promise()

    assert at(raft, BEGIN_US, VOTE_REQUEST) == []
    assert at(raft, BEGIN_US + LEASE_US - 1) == []
    assert only(at(raft, BEGIN_US + LEASE_US), RequestVoteResponse).vote_granted


def test_a_leader_that_wants_no_lease_delays_no_vote() -> None:
    raft = core("n1", 1)
    at(raft, BEGIN_US, heartbeat(wants_lease=False))
    raft.peer_disconnected("n2")

    assert only(at(raft, BEGIN_US, VOTE_REQUEST), RequestVoteResponse).vote_granted


def test_a_transfer_of_the_leadership_waits_for_no_promise() -> None:
    voter, target = promised(), promised()

    request = vote_request("n3", term=2, last=(1, 1), transfer=True)
    assert only(at(voter, BEGIN_US, request), RequestVoteResponse).vote_granted

    at(target, BEGIN_US, TimeoutNow("n2", "n1", 1))
    at(target, BEGIN_US, RequestVoteResponse("n3", "n1", 2, vote_granted=True))
    assert target.is_leader
