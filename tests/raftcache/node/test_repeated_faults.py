"""A node handles a repeated fault like the first one."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster, wipe
from orchestrator.verification.simulation.profile import CALM
from raftcache.node.maintenance import state_check
from raftcache.node.monitoring.events import COMMIT_MS
from raftcache.store.machine import StateDiverged
from tests.raftcache.node.membership.changes import joinable, settle
from tests.support.simulated_nodes import (
    alarms,
    commit_index,
    elected,
    fill,
    pause_disk,
    resume_disk,
)

ALERT = msgspec.structs.replace(CALM, detect=1000)


def test_each_leader_whose_process_ends_is_replaced_at_once() -> None:
    cluster, leader, _ = elected(1, ALERT)
    for _ in range(6):
        cluster.run_ms(500)
        cluster.kill(leader)

        waited_ms = cluster.run_until(lambda gone=leader: cluster.leader() not in {None, gone})

        assert waited_ms < 100
        cluster.start(leader)
        leader = cluster.elect()


@pytest.mark.slow
def test_a_leader_hands_over_each_time_that_its_disk_hangs() -> None:
    cluster, leader, (target, _) = elected()
    for count in (1, 2, 3):
        pause_disk(cluster, leader)
        cluster.request(leader, "incr", key=b"hits")
        cluster.run_until(lambda: cluster.leader() not in {None, leader}, within_ms=2_000)
        assert alarms(cluster, leader) == ["slow_disk"]
        assert cluster.published[leader, "slow_disk"] == count

        resume_disk(cluster, leader)
        cluster.run_until(lambda: alarms(cluster, leader) == [], within_ms=5_000)
        present = cluster.elect()
        cluster.run_ms(200)  # The leader learns it from a heartbeat response.
        reply = cluster.ask(present, "leader_transfer", admin=True, to=leader)

        assert reply["ok"], reply
    assert cluster.published[target, "slow_disk"] == 0


def test_node_rejoins_with_a_new_incarnation_after_each_disk_loss() -> None:
    cluster, leader, (lost, other) = joinable()
    fill(cluster, leader, 5)
    incarnations = []
    for _ in range(3):
        cluster.kill(lost)
        wipe(cluster, lost)
        cluster.start(lost)
        cluster.run_until(lambda: cluster.process(lost).is_open)
        found = settle(cluster)
        cluster.elect()

        assert len(found) == 3
        incarnations += [one for one in found if one.startswith(lost)]
        assert len(set(cluster.digests().values())) == 1
    assert incarnations == [f"{lost}#{number}" for number in (2, 3, 4)]
    assert f"{other}#1" in found


@pytest.mark.parametrize("checks", [0, 12])
def test_state_divergence_is_detected_after_any_number_of_passed_checks(
    checks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_check, "GRID", 4)
    monkeypatch.setattr(state_check, "CHECK_TICKS", 2)
    cluster, leader, (astray, _) = elected()
    for _ in range(checks):
        fill(cluster, leader, 4)
        cluster.run_ms(50)
    checker = cluster.process(leader).server.maintenance.state_checker
    assert (checker._proposed_index > 4 * checks) == (checks > 0)
    cluster.checks.enabled = False  # The nodes must detect it, not the simulator.
    defects: dict[str, Exception] = {}
    cluster.on_defect = defects.__setitem__
    keyspace = cluster.process(astray).server.store.keyspace
    keyspace.put(b"bit rot", b"", keyspace.get(b"bit rot"))

    write_until(cluster, leader, astray, defects)

    assert isinstance(defects[astray], StateDiverged)
    assert list(defects) == [astray]


def write_until(
    cluster: SimulatedCluster, leader: str, astray: str, defects: dict[str, Exception]
) -> None:
    """Write until a node has stopped with a fatal error."""
    for _ in range(20):
        if astray in defects:
            return
        fill(cluster, leader, 2)
        cluster.run_ms(50)
    pytest.fail("nobody noticed")


def test_commit_event_is_published_only_when_the_commit_index_changes() -> None:
    cluster, leader, _ = elected()
    cluster.run_until(lambda: cluster.process(leader).server.store.command_version > 1)
    for _ in range(3):
        fill(cluster, leader, 1)
        cluster.run_ms(300)
        told = {name: cluster.published[name, "commit"] for name in cluster.names}
        assert min(told.values()) > 0

        cluster.run_ms(300)

        assert {name: cluster.published[name, "commit"] for name in cluster.names} == told


@pytest.mark.slow
def test_steady_writes_publish_few_commits() -> None:
    """Each is sent to every subscriber, which takes time from the writes."""
    cluster, leader, _ = elected()
    cluster.run_ms(COMMIT_MS)
    before, began_us = cluster.published[leader, "commit"], cluster.scheduler.now_us
    for _ in range(100):
        fill(cluster, leader, 1)
        cluster.run_ms(10)

    most = (cluster.scheduler.now_us - began_us) / 1_000 / COMMIT_MS + 1
    assert most / 2 <= cluster.published[leader, "commit"] - before <= most


def test_status_reports_current_values() -> None:
    cluster, leader, (away, other) = elected()
    for _ in range(2):
        fill(cluster, leader, 20)
        cluster.run_until(cluster.is_settled)
        cluster.run_ms(100)  # The slower follower acknowledges at the next heartbeat.
        cluster.kill(away)
        fill(cluster, leader, 7)
        cluster.run_ms(700)
        state = cluster.process(leader).server.raft.state

        status = cluster.ask(leader, "status")

        assert status["commit"] == status["applied"] == status["last_index"] == state.commit_index
        assert status["sizes"]["keys"] == 10
        assert status["sizes"]["log_entries"] == len(state.log.entries)
        peers = {peer["id"]: peer for peer in status["peers"]}
        assert (peers[other]["lag"], peers[away]["lag"]) == (0, 7)
        assert peers[other]["contact_ms"] <= 100
        assert peers[away]["contact_ms"] >= 700
        assert status["election"]["votes"]
        begun_ms = cluster.scheduler.now_ms
        cluster.start(away)
        cluster.run_until(lambda: commit_index(cluster, away) == commit_index(cluster, leader))
        cluster.run_ms(300)
        told = cluster.ask(away, "status")
        assert told["uptime_ms"] <= cluster.scheduler.now_ms - begun_ms + 2
        assert told["leader_contact_ms"] <= 100
        assert (told["peers"], told["election"]) == ([], None)
