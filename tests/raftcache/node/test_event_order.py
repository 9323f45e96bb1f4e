"""The order of a node's events."""

from tests.support.causes import assert_causes_come_first
from tests.support.simulated_nodes import elected


def test_a_lost_leader_is_published_before_the_election_that_follows():
    cluster, leader, others = elected()
    cluster.events = []
    cluster.pause(leader)
    cluster.run_until(lambda: cluster.leader() in others)
    cluster.resume(leader)
    cluster.elect()
    cluster.ask(cluster.leader(), "transfer", admin=True)
    cluster.kill(cluster.elect())
    cluster.elect()

    kinds = [event["kind"] for event in cluster.events]
    assert kinds.count("leader_lost") >= 3
    assert_causes_come_first([event for event in cluster.events if "term" in event])
