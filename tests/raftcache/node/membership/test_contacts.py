"""Whom nodes report to hear, in virtual time."""

import pytest

from raftcache.monitoring.health.links import real_cuts
from raftcache.monitoring.health.observations import Observation
from raftcache.node.membership.contacts import SEND_MS, SILENCE_MS
from raftcache.status import Status
from tests.support.simulated_nodes import elected, isolate


def reported(cluster, name):
    return Status.of(cluster.process(name).server.status())


def cuts(cluster, without=""):
    names = [name for name in cluster.names if name != without]
    return real_cuts([Observation(name, "ready", reported(cluster, name)) for name in names], ())


def assert_no_cut_for(cluster, ms, without=""):
    for _ in range(ms // 100):
        assert not cuts(cluster, without)
        cluster.run_ms(100)


def test_all_nodes_of_an_idle_cluster_hear_each_other():
    cluster, _, _ = elected()

    assert_no_cut_for(cluster, 3 * SILENCE_MS)

    assert all([*reported(cluster, name).hears.values()] == [True] * 2 for name in cluster.names)


def test_a_one_way_cut_between_followers_is_reported_after_the_silence_and_ends_with_it():
    cluster, _, (sender, receiver) = elected()
    cluster.run_ms(SILENCE_MS)

    cluster.network.cut({(sender, receiver)})

    assert_no_cut_for(cluster, SILENCE_MS - SEND_MS - 500)
    cluster.run_ms(SEND_MS + 500)
    assert cuts(cluster) == {(sender, receiver)}
    cluster.network.restore({(sender, receiver)})
    cluster.run_ms(SEND_MS + 500)
    assert_no_cut_for(cluster, SILENCE_MS)


def test_a_node_that_hears_its_leader_again_is_not_called_cut_off_from_the_others():
    cluster, leader, (apart, other) = elected()
    isolate(cluster, apart)
    cluster.run_ms(SILENCE_MS + 500)
    assert len(cuts(cluster)) == 4

    cluster.network.restore({(leader, apart), (apart, leader)})

    cluster.run_until(lambda: reported(cluster, apart).leader_contact_ms < 100)
    assert_no_cut_for(cluster, SILENCE_MS // 2 - 200)
    cluster.run_ms(500)
    assert cuts(cluster) == {(apart, other), (other, apart)}


@pytest.mark.parametrize(("fault", "repair"), [("kill", "start"), ("pause", "resume")])
def test_a_node_that_returns_is_never_called_cut_off(fault, repair):
    cluster, _, (absent, _) = elected()
    cluster.run_ms(SILENCE_MS)
    getattr(cluster, fault)(absent)
    assert_no_cut_for(cluster, 2 * SILENCE_MS, without=absent)

    getattr(cluster, repair)(absent)

    assert_no_cut_for(cluster, 2 * SILENCE_MS)


def test_a_change_of_the_members_hides_no_known_cut():
    cluster, leader, (sender, receiver) = elected()
    cluster.network.cut({(sender, receiver)})
    cluster.run_ms(SILENCE_MS + 500)

    newcomer = {"id": "n4", "client": "tcp://n4:1", "peer": "tcp://n4:2"}
    assert cluster.ask(leader, "member_change", admin=True, add=[newcomer])["ok"]
    cluster.run_ms(500)

    assert len(cluster.process(receiver).server.raft.state.peers()) == 3
    assert cuts(cluster) == {(sender, receiver)}
