"""An election starts early if the leader's process has ended, but not if it is only silent."""

import pytest

from raftcache.raft.core import Raft
from raftcache.raft.early_election import GIVE_WAY_TICKS
from raftcache.raft.messages import PreVote, PreVoteResponse, RequestVoteResponse
from raftcache.raft.types import Role, ServerId
from tests.support.effort import scaled

from .builders import FIVE, OPTIONS, append, core, of, only, role, tick, turn, vote_request
from .network import Network
from .swarm import Swarm


def follower_of_dead_leader(
    name: ServerId = "n2", *, voters: tuple[ServerId, ...] = ("n1", "n2", "n3")
) -> Raft:
    """Return a follower of n1 in term 1 that has just learned that n1's process is gone."""
    raft = core(name, 1, voters=voters)
    turn(raft, append("n1", name, term=1, prev=(1, 1)))
    assert raft.peer_disconnected("n1")
    return raft


def asked(raft: Raft) -> list[ServerId]:
    """Let the server campaign; return whom it asks."""
    raft.campaign_early()
    return [message.target for message in of(turn(raft), PreVote)]


def answer(source: ServerId, target: ServerId = "n2", **fields: bool) -> PreVoteResponse:
    fields = {"vote_granted": False, **fields}
    return PreVoteResponse(source, target, 1, candidate_term=2, **fields)


def question(source: ServerId, target: ServerId, last: tuple[int, int] = (1, 1)) -> PreVote:
    return PreVote(source, target, 1, 2, *last)


def test_follower_grants_votes_after_the_leader_disconnects() -> None:
    """Thesis §4.2.3."""
    raft = follower_of_dead_leader()

    out = turn(raft, question("n3", "n2"), vote_request("n3", "n2", term=2, last=(1, 1)))

    assert only(out, PreVoteResponse).vote_granted
    assert only(out, RequestVoteResponse).vote_granted


def test_follower_campaigns_at_once_when_the_leader_disconnects() -> None:
    raft = follower_of_dead_leader()

    assert asked(raft) == ["n1", "n3"]
    assert role(raft) is Role.PRE_CANDIDATE
    assert raft.state.election_reason == "connection refused: n1 is gone"
    assert raft.current_term == 1


def test_disconnect_of_another_follower_starts_no_election() -> None:
    raft = core("n2", 1)
    turn(raft, append("n1", "n2", term=1, prev=(1, 1)))

    assert not raft.peer_disconnected("n3")

    assert asked(raft) == []
    assert raft.state.leader_id == "n1"


def test_leader_ignores_peer_disconnects_for_elections() -> None:
    network = Network(3)
    leader = network.servers[network.elect()].raft

    assert not any(leader.peer_disconnected(peer) for peer in leader.state.peers())

    assert leader.is_leader


def test_message_from_the_leader_restores_leader_stickiness() -> None:
    raft = follower_of_dead_leader()
    turn(raft, append("n1", "n2", term=1, prev=(1, 1)))

    assert asked(raft) == []
    (refused,) = of(turn(raft, question("n3", "n2")), PreVoteResponse)
    assert (refused.vote_granted, refused.hears_leader) == (False, True)

    assert raft.peer_disconnected("n1")
    assert asked(raft) == ["n1", "n3"]


def test_message_from_the_leader_ends_the_early_election() -> None:
    raft = follower_of_dead_leader()
    asked(raft)

    turn(raft, append("n1", "n2", term=1, prev=(1, 1)))

    assert role(raft) is Role.FOLLOWER
    assert raft.state.leader_id == "n1"


def test_pre_vote_is_resent_each_tick_to_voters_that_still_hear_the_leader() -> None:
    raft = follower_of_dead_leader(voters=FIVE)
    asked(raft)
    turn(raft, answer("n3", hears_leader=True), answer("n4", vote_granted=True))

    asked_at_ticks = [[one.target for one in of(tick(raft, 1), PreVote)] for _ in range(2)]

    assert asked_at_ticks == [["n1", "n3", "n5"]] * 2
    assert (role(raft), raft.current_term) == (Role.PRE_CANDIDATE, 1)
    turn(raft, answer("n3", vote_granted=True))
    assert (role(raft), raft.current_term) == (Role.CANDIDATE, 2)


def test_early_pre_vote_is_repeated_until_the_election_timeout() -> None:
    raft = follower_of_dead_leader()
    asked(raft)

    asked_at_ticks = [
        len(of(tick(raft, 1), PreVote)) for _ in range(2 * OPTIONS.election_ticks_max - 1)
    ]

    ticks = OPTIONS.election_ticks_max
    assert asked_at_ticks == [2] * (ticks - 1) + [2] + [0] * (ticks - 1)
    assert raft.state.election_reason == "timeout: no leader known"


def test_a_refusal_for_another_reason_ends_the_campaign() -> None:
    raft = follower_of_dead_leader()
    asked(raft)

    turn(raft, answer("n1"), answer("n3"))

    assert role(raft) is Role.FOLLOWER
    assert of(tick(raft, 2), PreVote) == []


def test_early_election_happens_once_per_leader_and_term() -> None:
    raft = follower_of_dead_leader()
    asked(raft)
    turn(raft, append("n1", "n2", term=1, prev=(1, 1)))

    assert not raft.peer_disconnected("n1")
    assert asked(raft) == []
    assert raft.state.leader_id is None, "votes are free all the same"

    turn(raft, append("n1", "n2", term=2, prev=(1, 1)))
    assert raft.peer_disconnected("n1")
    assert asked(raft) == ["n1", "n3"]


def test_learner_forgets_a_disconnected_leader_without_campaigning() -> None:
    raft = core("n4", 1, voters=("n1", "n2", "n3"), learners=("n4",))
    turn(raft, append("n1", "n4", term=1, prev=(1, 1)))

    assert not raft.peer_disconnected("n1")

    assert asked(raft) == []
    assert raft.state.leader_id is None


def test_follower_delays_its_campaign_after_granting_a_pre_vote() -> None:
    raft = follower_of_dead_leader("n2")
    turn(raft, question("n3", "n2"))

    assert asked(raft) == []
    assert of(tick(raft, GIVE_WAY_TICKS - 1), PreVote) == []
    assert [one.target for one in of(tick(raft, 1), PreVote)] == ["n1", "n3"]


@pytest.mark.parametrize("under_way", [False, True])
def test_pre_candidate_does_not_yield_to_a_non_voter(under_way: bool) -> None:  # noqa: FBT001 - a parameter
    raft = follower_of_dead_leader("n2")
    if under_way:
        assert asked(raft) == ["n1", "n3"]

    [promise] = of(turn(raft, question("n4", "n2", last=(2, 1))), PreVoteResponse)

    assert promise.vote_granted
    if under_way:
        assert role(raft) is Role.PRE_CANDIDATE
    else:
        assert asked(raft) == ["n1", "n3"]


def test_concurrent_pre_candidates_are_ranked_by_log_then_name() -> None:
    both = {name: follower_of_dead_leader(name) for name in ("n2", "n3")}
    for raft in both.values():
        asked(raft)

    for name, other in (("n2", "n3"), ("n3", "n2")):
        turn(both[name], question(other, name))

    assert [role(raft) for raft in both.values()] == [Role.PRE_CANDIDATE, Role.FOLLOWER]
    longer = question("n3", "n2", last=(2, 1))
    turn(both["n2"], longer)
    assert role(both["n2"]) is Role.FOLLOWER


def test_pre_candidate_that_yielded_campaigns_again_after_a_delay() -> None:
    raft = follower_of_dead_leader("n3")
    asked(raft)
    turn(raft, question("n2", "n3"))

    assert [one.target for one in of(tick(raft, GIVE_WAY_TICKS), PreVote)] == ["n1", "n2"]


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_cluster_replaces_a_dead_leader_without_a_timeout(seed: int) -> None:
    network = Network(3, seed=seed)
    leader = network.elect()
    term = network.servers[leader].raft.current_term
    network.crash(leader)

    believe_gone(network, leader)

    assert network.leader() is not None
    assert max(one.raft.current_term for one in network.servers.values()) == term + 1


def test_false_disconnect_report_loses_no_committed_entry() -> None:
    network = Network(3)
    leader = network.elect()
    network.propose(leader, b"x")
    network.settle()

    believe_gone(network, leader)
    network.elect()

    assert [network.data_applied(name) for name in network.servers] == [[b"x"]] * 3


class LyingSwarm(Swarm):
    """A swarm with random, mostly false, reports of ended processes."""

    def _tick(self) -> None:
        super()._tick()
        running = self._running()
        if running and self._decide(0.3):
            gone = self.random.choice(sorted(self.network.servers))
            self.tally.add("lies")
            server = self.random.choice(running)
            server.work(lambda raft: raft.peer_disconnected(gone))
            if self._decide(0.7):
                server.work(lambda raft: raft.campaign_early())


def test_false_disconnect_reports_violate_no_safety_property() -> None:
    """Figure 3."""
    seeds = scaled(5)
    lies = 0
    for seed in range(seeds):
        try:
            lies += LyingSwarm(seed).run(800).counts.get("lies", 0)
        except Exception as failure:
            failure.add_note(f"seed {seed}: LyingSwarm({seed}).run(800)")
            raise
    assert lies >= seeds


def believe_gone(network: Network, leader: ServerId) -> None:
    """Report to all servers that the leader's process has ended."""
    for server in network.servers.values():
        server.work(lambda raft: raft.peer_disconnected(leader))
        server.work(lambda raft: raft.campaign_early())
    network.settle()
