"""Linearizable reads (thesis §6.4)."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from tests.support.effort import thinned
from tests.support.simulated_nodes import elected, isolate


@pytest.mark.slow
def test_deposed_leader_serves_no_stale_read() -> None:
    cluster, leader, followers = elected()
    cluster.ask(leader, "set", key=b"a", value=b"old")
    isolate(cluster, leader)
    early = [cluster.request(leader, "get", key=b"a") for _ in range(3)]
    cluster.run_until(lambda: cluster.leader() in followers)
    assert cluster.ask(followers[0], "set", key=b"a", value=b"new")["ok"]
    cluster.run_until(lambda: all(call.done for call in early))  # It knows by now.

    late = [cluster.request(leader, "get", key=b"a", timeout_ms=500) for _ in range(3)]
    cluster.run_until(lambda: all(call.done for call in [*early, *late]))

    assert {call.outcome for call in early} == {"no_leader/no"}, "a read has no effect"
    assert {call.outcome for call in late} == {"no_leader/no"}
    cluster.heal()
    cluster.elect()
    assert cluster.ask(leader, "get", key=b"a")["value"] == b"new"


def test_a_read_waits_until_the_new_leader_has_committed_its_no_op() -> None:
    """§8."""
    cluster, leader, followers = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() in followers)
    successor = cluster.leader()
    assert successor is not None
    # The only other node that is left gets the no-op, and takes its time to store it.
    (other,) = (name for name in followers if name != successor)
    cluster.process(other).writer.paused = True
    call = cluster.request(successor, "get", key=b"a")

    cluster.run_ms(1_000)
    assert not call.done
    assert cluster.leader() == successor
    cluster.process(other).writer.resume()
    cluster.run_until(lambda: call.done)

    assert call.reply["value"] == b"1"


def test_a_read_right_after_all_nodes_restarted_sees_what_was_acknowledged() -> None:
    cluster, leader, _ = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    for name in cluster.names:
        cluster.kill(name, power=True)
    cluster.up()

    calls = [cluster.request(name, "get", key=b"a") for name in cluster.names]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert [call.reply["value"] for call in calls] == [b"1"] * 3


@pytest.mark.parametrize("pause_ms", [100, 1_000, 5_000])
def test_paused_leader_serves_no_stale_read_when_it_resumes(pause_ms: int) -> None:
    cluster, leader, followers = elected()
    cluster.ask(leader, "set", key=b"a", value=b"old")
    before = cluster.request(leader, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(1)
    cluster.pause(leader)
    cluster.run_ms(pause_ms)
    deposed = cluster.leader() != leader or len(leaders(cluster)) > 1
    if deposed:
        assert cluster.ask(followers[0], "set", key=b"a", value=b"new")["ok"]
    during = cluster.request(leader, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(20)

    cluster.resume(leader)
    cluster.run_until(lambda: before.done and during.done)

    assert deposed == (pause_ms >= 1_000)
    if during.outcome == "ok":
        assert during.reply["value"] == (b"new" if deposed else b"old")
    assert before.outcome == "timeout/unknown" or before.reply["value"] in (b"old", b"new")
    cluster.elect()
    assert cluster.ask(leader, "get", key=b"a")["value"] == (b"new" if deposed else b"old")


def test_acknowledgements_of_an_older_round_do_not_release_a_newer_read() -> None:
    cluster, leader, followers = elected()
    copies: list[tuple[str, bytes]] = []

    def copy_answers(_source: str, target: str, data: bytes) -> bool:
        if target == leader:
            copies.append((target, data))
        return False

    cluster.network.blocks = copy_answers
    cluster.ask(leader, "get", key=b"a")
    cluster.network.blocks = None
    isolate(cluster, leader)
    call = cluster.request(leader, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(5)

    for target, frame in copies * 5:
        cluster.process(target).on_peer_frame(frame)
    cluster.run_until(lambda: cluster.leader() in followers, within_ms=2_000)
    cluster.ask(followers[0], "set", key=b"a", value=b"new")

    assert not call.done
    cluster.heal()
    cluster.run_until(lambda: call.done)
    assert call.reply["value"] == b"new"


def test_local_read_needs_no_leader_and_reports_its_age() -> None:
    cluster, leader, (follower, other) = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.elect()
    cluster.kill(leader)
    cluster.kill(other)
    cluster.run_ms(1_000)

    reply = cluster.ask(follower, "get", key=b"a", read="local", within_ms=20)

    assert reply["value"] == b"1"
    assert reply["leader"] is None
    assert 900 <= reply["age_ms"] <= 1_200


def test_a_hash_waits_for_the_index_that_it_is_asked_for() -> None:
    cluster, leader, followers = elected()
    cluster.ask(leader, "set", key=b"a", value=b"1")
    cluster.elect()
    now = cluster.ask(leader, "hash")
    ahead = cluster.request(followers[0], "hash", at=now["at"] + 1)
    too_far = cluster.request(followers[0], "hash", at=now["at"] + 1_000, timeout_ms=300)
    cluster.run_ms(50)
    assert not ahead.done

    cluster.ask(leader, "set", key=b"a", value=b"2")
    cluster.run_until(lambda: ahead.done and too_far.done)

    assert ahead.reply["at"] == now["at"] + 1
    assert ahead.reply["digest"] != now["digest"]
    assert too_far.outcome == "timeout/no"
    for name in cluster.names:
        assert cluster.ask(name, "hash", at=now["at"])["digest"] == now["digest"]
        assert cluster.ask(name, "hash")["digest"] == ahead.reply["digest"]


@pytest.mark.parametrize("seed", thinned(range(1, 11)))
def test_every_node_of_a_fresh_cluster_answers_soon(seed: int) -> None:
    cluster = SimulatedCluster(seed).up()

    calls = [cluster.request(name, "get", key=b"a") for name in cluster.names]
    cluster.run_until(lambda: all(call.done for call in calls), within_ms=5_000)

    assert {call.outcome for call in calls} == {"ok"}


def leaders(cluster: SimulatedCluster) -> list[str]:
    return [process.name for process in cluster.running if process.server.raft.is_leader]


def test_a_node_that_stops_without_a_majority_answers_what_waits() -> None:
    cluster, leader, (follower, _) = elected()
    for name in cluster.names:
        isolate(cluster, name)
    read = cluster.request(follower, "get", key=b"a", timeout_ms=60_000)
    cluster.run_ms(20)
    cluster.stop(follower)
    cluster.run_until(lambda: cluster.leader() is None)
    write = cluster.request(leader, "set", key=b"a", value=b"1", timeout_ms=60_000)
    cluster.run_ms(20)
    cluster.stop(leader)

    cluster.run_until(lambda: read.done and write.done)

    assert [read.outcome, write.outcome] == ["timeout/unknown", "no_leader/no"]
    assert all("is stopping" in call.reply["message"] for call in (read, write))
