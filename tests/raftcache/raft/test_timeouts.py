"""Each of Raft's timeouts ends at its exact tick, with three different intervals."""

import pytest

from raftcache.raft import election, learners, lease, replication, snapshot, transfer
from raftcache.raft.election_timeout import reset_election_timer
from raftcache.raft.types import RaftOptions, Role

from .builders import append, core, leader, role, success, tick, turn

HEARTBEAT, SHORTEST, LONGEST = 3, 7, 11
OPTIONS = RaftOptions(
    heartbeat_ticks=HEARTBEAT, election_ticks_min=SHORTEST, election_ticks_max=LONGEST
)


def answered_leader():
    raft = leader(1, term=1, options=OPTIONS)
    turn(raft, *(success(peer, term=2, match_index=2) for peer in ("n2", "n3")))
    return raft


def ticks_while(raft, condition):
    for count in range(2 * LONGEST):
        if not condition(raft.state):
            return count
        tick(raft, 1)
    return None


def test_election_timeouts_cover_their_whole_range():
    state = core(options=OPTIONS).state
    timeouts = set()
    for _ in range(100):
        reset_election_timer(state)
        timeouts.add(state.election_timeout_ticks)

    assert timeouts == set(range(SHORTEST, LONGEST + 1))


def test_a_follower_sticks_to_its_leader_for_the_shortest_timeout_and_campaigns_at_its_own():
    raft = core(options=OPTIONS)
    turn(raft, append(term=1))
    raft.state.election_timeout_ticks = SHORTEST + 2

    assert ticks_while(raft, election.sticks_to_leader) == SHORTEST
    assert ticks_while(raft, lambda _: role(raft) is Role.FOLLOWER) == 2


def test_a_leader_sends_a_heartbeat_once_per_interval():
    raft = answered_leader()

    assert [count for count in range(1, LONGEST) if tick(raft, 1)] == [3, 6, 9]


@pytest.mark.parametrize(
    ("condition", "ticks"),
    [
        (lambda state: state.role is Role.LEADER, LONGEST),
        (transfer.best_target, SHORTEST),
        (lambda state: not snapshot.holds_up_commits(state), SHORTEST),
        (lambda state: state.fast_quorum.peers, SHORTEST),
    ],
    ids=["leads", "has a successor", "can commit", "keeps its fast quorum"],
)
def test_how_long_a_leader_relies_on_silent_followers(condition, ticks):
    assert ticks_while(answered_leader(), condition) == ticks


@pytest.mark.parametrize("silence", [LONGEST, LONGEST + 1])
def test_a_silent_follower_counts_as_full(silence):
    state = answered_leader().state
    for progress in state.progress.values():
        progress.ticks_since_contact = silence

    assert bool(replication.quorum_room_bytes(state)) == (silence == LONGEST)


def test_a_transfer_is_given_up_after_the_shortest_timeout():
    raft = answered_leader()
    raft.transfer_leadership("n2")

    assert ticks_while(raft, lambda _: not raft.accepts_proposals) == SHORTEST


def test_a_silent_server_does_not_stay_caught_up():
    raft = answered_leader()
    tick(raft, 2)

    assert ticks_while(raft, lambda state: learners.is_caught_up(state, "n2")) == SHORTEST - 2


@pytest.mark.parametrize("ends", [False, True])
@pytest.mark.parametrize("ticks", [SHORTEST - 1, SHORTEST])
def test_a_round_of_catching_up_must_be_shorter_than_the_shortest_timeout(ticks, ends):
    raft = answered_leader()
    state = raft.state
    learners.on_tick(state)
    index = raft.propose(b"entry")
    for _ in range(ticks):  # The first tick begins the round.
        learners.on_tick(state)
    if ends:
        state.progress["n2"].match_index = index

    learners.on_tick(state)

    assert learners.is_caught_up(state, "n2") == (ticks < SHORTEST)


@pytest.mark.parametrize("passed_us", [lease.LEASE_US - 1, lease.LEASE_US])
def test_a_promise_binds_for_exactly_one_lease(passed_us):
    state = core().state
    lease.promise(state)
    lease.on_time(state, 5)

    lease.on_time(state, 5 + passed_us)

    assert lease.is_bound(state, transfer=False) == (passed_us < lease.LEASE_US)
