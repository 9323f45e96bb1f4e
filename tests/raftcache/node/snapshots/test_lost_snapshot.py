"""A node whose snapshots are all damaged gets a new one from the leader."""

import errno

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.errors import CorruptRecord
from tests.support.effort import thinned
from tests.support.simulated_nodes import SNAPPY, caught_up, elected, elections, fill, lose

SMALL_SEGMENTS = msgspec.structs.replace(SNAPPY, segment_bytes=4096, slice_bytes=16_384)
"""So that the log on disk does not reach back to its beginning."""


def damage_all(cluster: SimulatedCluster, name: str) -> list[str]:
    """Change a byte in each snapshot of a dead node; return the names of the files."""
    host = cluster.hosts[name]
    found = [n for n in host.disk.names(host.directory) if n.startswith("snapshot-0")]
    for file in found:
        path = f"{host.directory}/{file}"
        data = host.disk.content(path)
        host.disk.overwrite(path, len(data) // 2, bytes([data[len(data) // 2] ^ 1]))
    return found


def with_lost_snapshots(
    seed: int = 1, *, nodes: int = 3
) -> tuple[SimulatedCluster, str, list[str], list[str]]:
    """Return a cluster, its leader, the others of which the first is dead, and its bad files."""
    profile = msgspec.structs.replace(SMALL_SEGMENTS, nodes=nodes)
    cluster, leader, others = elected(seed, profile)
    fill(cluster, leader, 150)
    cluster.run_ms(500)
    cluster.kill(others[0])
    found = damage_all(cluster, others[0])
    assert len(found) == 2
    return cluster, leader, others, found


def needs(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.raft.state.needs_snapshot


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 3)))
def test_a_node_with_nothing_but_damaged_snapshots_gets_one_from_its_leader(seed: int) -> None:
    cluster, leader, (lost, _), found = with_lost_snapshots(seed)
    fill(cluster, leader, 5)
    before = elections(cluster)

    cluster.start(lost)
    assert needs(cluster, lost) > 0
    caught_up(cluster)

    assert needs(cluster, lost) == 0
    assert cluster.published[lost, "snapshot_installed"] == 1
    assert cluster.published[leader, "snapshot_sending"] == 1
    assert elections(cluster) == before
    host = cluster.hosts[lost]
    assert {f"damaged-{file}" for file in found} <= set(host.disk.names(host.directory))
    cluster.kill(lost, power=True)
    cluster.start(lost)
    assert needs(cluster, lost) == 0
    caught_up(cluster)


@pytest.mark.slow
def test_node_without_its_snapshot_raises_an_alarm_and_refuses_local_reads() -> None:
    cluster, leader, (lost, _), _ = with_lost_snapshots()
    lose(cluster, lambda _, target, frame: target == lost and bool(frame.chunks))
    cluster.start(lost)
    cluster.run_ms(1_000)

    status = cluster.ask(lost, "status")
    local = cluster.ask(lost, "get", key=b"key-1", read="local")
    digest = cluster.ask(lost, "hash")
    through = cluster.ask(lost, "get", key=b"key-1")
    taken = cluster.ask(lost, "snapshot", admin=True)

    assert [alarm.partition(":")[0] for alarm in status["alarms"]] == ["snapshot_lost"]
    assert (status["caught_up"], status["applied"]) == (False, 0)
    assert (local["error"], digest["error"]) == ("overloaded", "overloaded")
    assert through["found"]
    assert not taken["ok"]
    assert cluster.ask(leader, "status")["alarms"] == []
    cluster.heal()
    caught_up(cluster)
    assert cluster.ask(lost, "status")["alarms"] == []


@pytest.mark.slow
def test_node_without_its_snapshot_counts_for_the_quorum_and_recovers() -> None:
    cluster, leader, (lost, other), _ = with_lost_snapshots()
    cluster.kill(other)
    cluster.kill(leader)
    cluster.start(lost)
    cluster.run_ms(2_000)
    assert cluster.leader() is None, "it must not lead"

    cluster.start(leader)
    caught_up(cluster)

    fill(cluster, leader, 5)
    assert len(cluster.ask(leader, "range", prefix=b"key-")["items"]) == 10
    cluster.start(other)
    caught_up(cluster)


@pytest.mark.slow
def test_node_still_requests_its_lost_snapshot_after_a_restart() -> None:
    cluster, leader, (lost, _), _ = with_lost_snapshots()
    lose(cluster, lambda _, target, frame: target == lost and bool(frame.chunks))
    for power in (False, True):
        cluster.start(lost)
        cluster.run_ms(300)
        fill(cluster, leader, 20)
        assert needs(cluster, lost) > 0
        cluster.kill(lost, power=power)
    cluster.start(lost)
    cluster.heal()

    caught_up(cluster)


@pytest.mark.slow
def test_leader_takes_a_new_snapshot_for_a_follower_that_lost_its_own() -> None:
    cluster, leader, (lost, _) = elected(profile=SMALL_SEGMENTS)
    cluster.hosts[leader].disk.fail("create", errno.ENOSPC, path="snapshot-next", times=1)
    fill(cluster, leader, 150)
    cluster.run_ms(500)
    assert cluster.hosts[leader].snapshots() == []
    cluster.kill(lost)
    damage_all(cluster, lost)

    cluster.start(lost)
    assert needs(cluster, lost) > 0
    caught_up(cluster, within_ms=30_000)

    assert cluster.hosts[leader].snapshots() != []


@pytest.mark.slow
def test_snapshot_loss_on_all_nodes_prevents_elections_and_raises_alarms() -> None:
    cluster, leader, others, _ = with_lost_snapshots()
    for name in (leader, others[1]):
        cluster.kill(name)
        damage_all(cluster, name)
    cluster.up()
    cluster.run_ms(3_000)

    assert cluster.leader() is None
    for name in cluster.names:
        assert "snapshot_lost" in cluster.ask(name, "status")["alarms"][0]


def test_single_node_with_damaged_snapshots_refuses_to_start_and_keeps_files() -> None:
    cluster, _, _ = elected(profile=msgspec.structs.replace(SMALL_SEGMENTS, nodes=1))
    fill(cluster, "n1", 150)
    cluster.run_ms(500)
    cluster.kill("n1")
    found = damage_all(cluster, "n1")
    host = cluster.hosts["n1"]

    with pytest.raises(CorruptRecord, match="bin/cluster snapshot restore FILE") as caught:
        cluster.start("n1")

    assert max(found) in str(caught.value)
    assert set(found) <= set(host.disk.names(host.directory))
