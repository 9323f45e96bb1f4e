"""In slow motion every election takes long enough to watch, in virtual time."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile
from raftcache.node.settings_file import options_of, tick_ms_of
from raftcache.raft.types import RaftOptions
from raftcache.settings import DEFAULTS
from tests.support.effort import scaled
from tests.support.simulated_nodes import elected, isolate

OPTIONS = options_of(DEFAULTS, slow_motion=True)


def transfer(cluster, leader):
    cluster.request(leader, "leader_transfer", admin=True)


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize(
    "fault",
    [SimulatedCluster.kill, SimulatedCluster.stop, SimulatedCluster.pause, isolate, transfer],
)
def test_a_candidate_waits_for_its_votes_and_then_wins(monkeypatch, fault, nodes):
    monkeypatch.setattr(Profile, "options", lambda _: OPTIONS)
    for seed in range(scaled(2)):
        cluster, leader, _ = elected(seed, Profile(nodes=nodes))
        fault(cluster, leader)

        waited_ms = await_successor(cluster, leader)

        assert waited_ms >= (OPTIONS.vote_delay_ticks - 2) * tick_ms_of(DEFAULTS) > 0
        assert cluster.ask(cluster.leader(), "set", key=b"key", value=b"value")["ok"]


def await_successor(cluster, leader):
    """Return the milliseconds from the first candidate to the next leader."""
    others = [cluster.process(name).server.raft for name in cluster.names if name != leader]
    term = others[0].current_term
    cluster.run_until(lambda: any(raft.current_term > term for raft in others))
    return cluster.run_until(lambda: cluster.leader() not in {None, leader})


@pytest.mark.parametrize("nodes", [3, 5])
def test_nodes_that_were_restarted_without_slow_motion_prevent_no_election(nodes):
    """They give up before a slow vote arrives, and each new vote resets the voter's timer."""
    cluster, leader, others = elected(1, Profile(nodes=nodes))
    slow = RaftOptions(election_ticks_min=150, election_ticks_max=300, vote_delay_ticks=75)
    for name in others[nodes // 2 :]:
        state = cluster.process(name).server.raft.state
        state.options, state.election_timeout_ticks = slow, slow.election_ticks_max
    cluster.pause(leader)

    await_successor(cluster, leader)

    assert cluster.ask(cluster.leader(), "set", key=b"key", value=b"value")["ok"]


def test_votes_do_not_wait_otherwise():
    assert options_of(DEFAULTS).vote_delay_ticks == 0
