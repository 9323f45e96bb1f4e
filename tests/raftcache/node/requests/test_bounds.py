"""All queues of a node are bounded. Further requests are refused with ``overloaded``."""

from typing import Any

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import SimulatedCall
from raftcache.node import admin
from raftcache.node.requests import proposal_queue, router
from tests.support.simulated_nodes import elected, isolate, unanswered_calls

BOUND = 10


@pytest.fixture(autouse=True)
def _small_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(router, "WAITING_MAX", BOUND)
    monkeypatch.setattr(proposal_queue, "WAITING_MAX", BOUND)
    monkeypatch.setattr(admin, "WAITING_MAX", BOUND)


def crowd(cluster: SimulatedCluster, node: str, op: str, **fields: Any) -> list[SimulatedCall]:
    """Send many requests, and wait until the node has received them."""
    calls = []
    for _ in range(3 * BOUND):
        calls.append(cluster.request(node, op, **fields))
        cluster.run_ms(2)
    cluster.run_ms(20)
    return calls


def outcomes(calls: list[SimulatedCall]) -> list[str]:
    """Return the outcomes, and check that refusals say when to retry."""
    for call in calls:
        if call.outcome == "overloaded/no":
            assert call.reply["retry_after_ms"] > 0
    return [call.outcome for call in calls]


def test_proposals_beyond_the_bound_are_overloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposal_queue, "PROPOSED_BYTES_MAX", 2_000)
    cluster, leader, followers = elected()
    for name in followers:
        cluster.process(name).writer.paused = True

    calls = [cluster.request(leader, "set", key=b"k", value=b"v" * 500) for _ in range(10)]
    cluster.run_ms(50)
    refused = [call for call in calls if call.done]

    assert {call.outcome for call in refused} == {"overloaded/no"}
    assert refused[0].reply["retry_after_ms"] > 0
    assert 5 <= len(refused) <= 9
    cluster.process(followers[0]).writer.resume()
    cluster.run_until(lambda: all(call.done for call in calls))
    taken = [call for call in calls if call not in refused]
    assert {call.outcome for call in taken} == {"ok"}
    assert cluster.ask(leader, "set", key=b"k", value=b"v" * 500)["ok"], "there is room again"


def test_reads_that_wait_for_a_majority_are_bounded() -> None:
    cluster, leader, followers = elected()
    for name in followers:
        cluster.network.cut({(name, leader)})

    calls = crowd(cluster, leader, "get", key=b"k")

    assert outcomes(calls).count("overloaded/no") == 2 * BOUND
    cluster.run_ms(500)
    assert not cluster.process(leader).server.raft.is_leader
    cluster.heal()
    cluster.elect()
    cluster.run_until(lambda: all(call.done for call in calls))
    assert outcomes(calls).count("ok") == BOUND, "they went to the next leader"
    assert outcomes(crowd(cluster, leader, "get", key=b"k")) == ["ok"] * 3 * BOUND


def test_requests_that_wait_for_a_leader_are_bounded() -> None:
    cluster, leader, (follower, other) = elected()
    cluster.kill(leader)
    cluster.kill(other)
    cluster.run_ms(500)

    calls = crowd(cluster, follower, "incr", key=b"k", timeout_ms=300)

    assert outcomes(calls).count("overloaded/no") == 2 * BOUND
    cluster.run_ms(500)
    assert outcomes(calls).count("no_leader/no") == BOUND


def test_forwarded_requests_are_bounded() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.network.cut({(leader, follower)})

    calls = crowd(cluster, follower, "incr", key=b"k", timeout_ms=5_000)

    assert outcomes(calls).count("overloaded/no") == 2 * BOUND


def test_hashes_that_wait_for_their_index_are_bounded() -> None:
    cluster, leader, _ = elected()

    calls = crowd(cluster, leader, "hash", at=10**9, timeout_ms=1_000)

    assert outcomes(calls).count("overloaded/no") == 2 * BOUND
    cluster.run_ms(1_100)
    assert outcomes(calls).count("timeout/no") == BOUND
    assert unanswered_calls(cluster) == []


@pytest.mark.parametrize("place", ["read index", "forwarded", "no leader"])
def test_waiting_requests_are_bounded_in_bytes(place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(router, "HELD_BYTES_MAX", 3_000)
    cluster, leader, (follower, other) = elected()
    if place == "no leader":
        cluster.kill(leader)
        cluster.kill(other)
        cluster.run_ms(500)
    else:
        isolate(cluster, leader)
    node, op = (leader, "get") if place == "read index" else (follower, "incr")

    calls = crowd(cluster, node, op, key=b"k" * 1_024)

    assert outcomes(calls).count("overloaded/no") == 3 * BOUND - 3


def test_small_writes_are_accepted_while_large_ones_are_refused(monkeypatch) -> None:
    monkeypatch.setattr(proposal_queue, "PROPOSED_BYTES_MAX", 40_000)
    cluster, leader, followers = elected()
    for name in followers:
        cluster.process(name).writer.paused = True
    large = crowd(cluster, leader, "set", key=b"k", value=bytes(proposal_queue.SMALL_BYTES))

    small = cluster.request(leader, "set", key=b"k", value=b"v")
    cluster.run_ms(10)
    cluster.process(followers[0]).writer.resume()
    cluster.run_until(lambda: small.done)

    assert large[-1].outcome == "overloaded/no"
    assert small.outcome == "ok"
