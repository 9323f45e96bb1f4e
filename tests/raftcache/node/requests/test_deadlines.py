"""Every request gets exactly one reply, at its deadline at the latest.

The requests are taken from docs/reference/protocol.md, so new operations are covered too.
"""

import json
import random

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import SimulatedCall, routing_id
from tests.support.effort import thinned
from tests.support.protocol_page import examples
from tests.support.simulated_nodes import elected, isolate

TIMEOUT_MS = 200
SLACK_MS = 50
"""A few ticks, and the network delay of the reply."""


def ask_everything(cluster: SimulatedCluster, node: str) -> list[SimulatedCall]:
    """Send every request of the page that may be sent to the clients' socket, all at once."""
    calls = []
    for example in examples():
        if not example.admin:
            bound = "wait_ms" if example.op == "watch" else "timeout_ms"
            body = json.dumps({**example.request, bound: TIMEOUT_MS}).encode()
            calls.append(cluster.send(node, [routing_id(len(cluster.calls) + 1), b"", body]))
    assert len(calls) >= 20, "the page has examples"
    return calls


def waiting(cluster: SimulatedCluster, node: str) -> int:
    """Return how many requests a node has not answered yet."""
    server = cluster.process(node).server
    desk = server.router
    reads = sum(
        len(requests)
        for requests in [desk.reads.collected, *(g.requests for g in desk.reads.rounds)]
    )
    writes = sum(len(group.requests) for group in desk.writes.proposed._by_index.values())
    assert desk.load[:2] == (reads, writes), "what the limits are compared with is there"
    assert (desk.load[2] > 0) == (len(desk.writes.proposed) + len(desk.writes.queued) > 0)
    proposed = [group.requests for group in desk.writes.proposed._by_index.values()]
    return (
        len(
            [
                *desk.waiting,
                *desk.writes.queued,
                *desk.reads.collected,
                *server.operations._waiting_for_index,
            ]
        )
        + sum(len(requests) for requests in proposed)
        + sum(len(group.requests) for group in desk.reads.rounds)
        + len(desk._forwarded)
    )


@pytest.mark.parametrize("asked", ["the leader", "a follower", "all, and nobody leads"])
def test_deadline_answers_and_frees_waiting_requests(asked: str) -> None:
    cluster, leader, (follower, other) = elected()
    cluster.run_ms(3_000)
    nodes = {
        "the leader": [leader],
        "a follower": [follower],
        "all, and nobody leads": [follower, other],
    }[asked]
    if len(nodes) > 1:
        cluster.kill(leader)
    for node in nodes:
        isolate(cluster, node)
    if len(nodes) > 1:
        cluster.run_ms(1_000)

    calls = [call for node in nodes for call in ask_everything(cluster, node)]
    cluster.run_ms(5)
    held = sum(waiting(cluster, node) for node in nodes)
    cluster.run_ms(TIMEOUT_MS + SLACK_MS)

    assert held >= 10, "they did wait for something"
    assert [call.frames for call in calls if not call.done] == []
    assert [waiting(cluster, node) for node in nodes] == [0] * len(nodes)
    assert all(len(call.replies) == 1 for call in calls)


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(2)))
def test_every_request_gets_one_answer_whatever_happens_meanwhile(seed: int) -> None:
    cluster, _, _ = elected(seed)
    chance = random.Random(seed)
    calls: list[SimulatedCall] = []
    for _ in range(12):
        for node in cluster.names:
            calls += ask_everything(cluster, node)
        cluster.run_ms(chance.randrange(5, 150))
        leader = cluster.leader() or chance.choice(cluster.names)
        if chance.random() < 0.5:
            isolate(cluster, leader)
            cluster.run_ms(chance.randrange(10, 400))
            cluster.heal()
        else:
            cluster.pause(leader)
            cluster.run_ms(chance.randrange(10, 400))
            cluster.resume(leader)
    cluster.elect()
    cluster.run_ms(TIMEOUT_MS + SLACK_MS)

    assert [len(call.replies) for call in calls] == [1] * len(calls)
    assert [waiting(cluster, node) for node in cluster.names] == [0, 0, 0]
    assert [any(cluster.process(node).server.router.load) for node in cluster.names] == [False] * 3
