"""Leadership transfer (thesis §3.10)."""

import pytest
from msgspec.structs import replace

from raftcache.raft import transfer
from raftcache.raft.configuration import Configuration
from raftcache.raft.core import Raft
from raftcache.raft.messages import RequestVote, TimeoutNow
from raftcache.raft.types import Role

from .builders import (
    OPTIONS,
    append,
    core,
    leader,
    of,
    role,
    success,
    tick,
    time_out,
    turn,
    vote_request,
)
from .members import seated


def settled() -> Raft:
    """Return a leader of term 2 that has committed its no-op, 2@2; n3 is one entry behind."""
    raft = leader(1, term=1)
    turn(raft, success("n2", term=2, match_index=2), success("n3", term=2, match_index=1))
    return raft


def test_up_to_date_target_gets_timeout_now_at_once() -> None:
    """Thesis §3.10, step 3."""
    raft = settled()

    raft.transfer_leadership("n2")

    assert turn(raft) == [TimeoutNow("n1", "n2", 2)]


def test_a_target_that_lags_is_brought_up_to_date_first() -> None:
    """Thesis §3.10, step 2: else it could not win."""
    raft = settled()

    raft.transfer_leadership("n3")
    assert of(turn(raft), TimeoutNow) == []

    assert TimeoutNow("n1", "n3", 2) in turn(raft, success("n3", term=2, match_index=2))


def test_a_leader_takes_no_proposals_while_it_hands_over() -> None:
    """Thesis §3.10, step 1."""
    raft = settled()
    raft.transfer_leadership("n3")

    assert not raft.accepts_proposals
    with pytest.raises(AssertionError, match="accepts_proposals"):
        raft.propose(b"x")


def test_transfer_times_out_after_an_election_timeout_and_proposals_resume() -> None:
    """Thesis §3.10."""
    raft = settled()
    raft.transfer_leadership("n3")

    for _ in range(OPTIONS.election_ticks_min):
        tick(raft, 1)
        turn(raft, success("n2", term=2, match_index=2))

    assert role(raft) is Role.LEADER
    assert raft.accepts_proposals


def test_second_transfer_replaces_the_first() -> None:
    raft = settled()
    raft.transfer_leadership("n3")
    assert heard_ticks(raft, OPTIONS.election_ticks_min - 1) == []

    raft.transfer_leadership("n2")

    assert TimeoutNow("n1", "n2", 2) in turn(raft)
    assert ticks_until_proposals(raft) == OPTIONS.election_ticks_min


def test_each_transfer_has_a_full_election_timeout_and_sends_timeout_now_once() -> None:
    raft = settled()
    for target in ("n2", "n2", "n3", "n2"):
        raft.transfer_leadership(target)
        told = [message for message in turn(raft) if isinstance(message, TimeoutNow)]

        assert told == ([TimeoutNow("n1", "n2", 2)] if target == "n2" else [])
        assert ticks_until_proposals(raft) == OPTIONS.election_ticks_min


def heard_ticks(raft: Raft, count: int) -> list[TimeoutNow]:
    """Let ticks pass in which a majority answers; return the orders to campaign."""
    told: list[TimeoutNow] = []
    for _ in range(count):
        told += of(tick(raft, 1), TimeoutNow)
        told += of(turn(raft, success("n2", term=2, match_index=2)), TimeoutNow)
    return told


def ticks_until_proposals(raft: Raft) -> int:
    """Return how many ticks pass until a leader takes proposals again."""
    ticks = 0
    while not raft.accepts_proposals:
        assert role(raft) is Role.LEADER
        assert heard_ticks(raft, 1) == []
        ticks += 1
    return ticks


def test_transfer_target_campaigns_without_a_pre_vote() -> None:
    """Thesis §3.10."""
    raft = core("n2", 1, 2, term=2)
    turn(raft, append("n1", "n2", term=2, prev=(2, 2)))

    out = turn(raft, TimeoutNow("n1", "n2", 2))

    assert role(raft) is Role.CANDIDATE
    assert out == [
        RequestVote("n2", other, 3, 2, 2, leadership_transfer=True) for other in ("n1", "n3")
    ]


def test_timeout_now_of_an_older_term_is_ignored() -> None:
    """§5.1."""
    raft = core("n2", 1, 2, term=5)

    assert turn(raft, TimeoutNow("n1", "n2", 2)) == []
    assert role(raft) is Role.FOLLOWER


def test_the_old_leader_votes_for_its_successor() -> None:
    """Thesis §4.2.3."""
    raft = settled()
    raft.transfer_leadership("n2")
    turn(raft)

    (answer,) = turn(raft, vote_request("n2", term=3, last=(2, 2), transfer=True))

    assert role(raft) is Role.FOLLOWER
    assert answer.vote_granted
    assert raft.state.transfer_target is None


def test_the_best_target_is_the_voter_that_is_furthest_along_and_alive() -> None:
    raft = settled()
    assert transfer.best_target(raft.state) == "n2"

    for _ in range(OPTIONS.election_ticks_min):
        tick(raft, 1)
        turn(raft, success("n3", term=2, match_index=1))

    assert transfer.best_target(raft.state) == "n3"


def test_best_target_prefers_a_voter_that_is_not_leaving() -> None:
    """Thesis §4.2.2."""
    raft = settled()
    raft.change_configuration(Configuration(("n1", "n3")))
    turn(raft, success("n2", term=2, match_index=3))
    assert raft.state.configuration.voters_outgoing == ("n1", "n2", "n3")
    assert transfer.best_target(raft.state) == "n3"

    raft.state.progress["n3"].ticks_since_contact = OPTIONS.election_ticks_min

    assert transfer.best_target(raft.state) == "n2"


def test_best_target_is_never_a_learner() -> None:
    """Thesis §3.10."""
    raft = seated("n1 n2", learners="n3")
    assert transfer.best_target(raft.state) == "n2"

    raft.state.progress["n2"].ticks_since_contact = OPTIONS.election_ticks_min

    assert transfer.best_target(raft.state) is None


def test_best_target_has_a_healthy_disk() -> None:
    raft = settled()
    assert transfer.best_target(raft.state) == "n2"

    turn(raft, replace(success("n2", term=2, match_index=2), fit_to_lead=False))
    assert transfer.best_target(raft.state) == "n3"

    turn(raft, success("n2", term=2, match_index=2))
    assert transfer.best_target(raft.state) == "n2"


def test_a_server_whose_disk_hangs_stands_for_no_election() -> None:
    raft = core("n2", 1, term=1)
    raft.state.is_disk_stuck = True

    assert time_out(raft) == []
    assert turn(raft, TimeoutNow("n1", "n2", 1)) == []

    raft.state.is_disk_stuck = False
    assert len(tick(raft, 1)) == 2, "it asks both others"
