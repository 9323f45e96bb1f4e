"""A restored cluster serves no requests until a second node votes."""

from msgspec.structs import replace

from orchestrator.verification.simulation.cluster import new_host
from orchestrator.verification.simulation.profile import CALM
from tests.support.simulated_nodes import elected

from .changes import administer, new_member, voters


def restored():
    """Return a cluster of one node that expects more nodes, and the name of that node."""
    cluster, leader, _ = elected(profile=replace(CALM, nodes=1))
    cluster.process(leader).server.restores_with_peers = True
    return cluster, leader


def add_learner(cluster, leader):
    new = new_host(cluster)
    assert administer(cluster, leader, "member_change", add=[new_member(new)])["ok"]
    return new.node_id


def test_reads_and_writes_fail_without_an_effect_and_say_why():
    cluster, leader = restored()

    for op in ("incr", "get"):
        reply = cluster.ask(leader, op, key=b"n", timeout_ms=500)
        assert (reply["error"], reply["applied"]) == ("no_leader", "no")
        assert "waits until a second node votes" in reply["message"]
    assert cluster.process(leader).server.store.store_rev == 0


def test_a_write_waits_for_the_promotion_of_a_learner():
    cluster, leader = restored()
    name = add_learner(cluster, leader)
    call = cluster.request(leader, "incr", key=b"n", timeout_ms=9_000)
    cluster.run_ms(1_000)
    assert not call.done

    cluster.start(name)
    cluster.run_until(lambda: call.done)

    assert len(voters(cluster)) == 2
    assert cluster.ask(leader, "incr", key=b"n")["value"] == 2


def test_a_node_whose_peers_were_removed_serves_alone():
    cluster, leader = restored()
    name = add_learner(cluster, leader)

    assert administer(cluster, leader, "member_change", remove=[name])["ok"]

    assert cluster.ask(leader, "incr", key=b"n")["ok"]
