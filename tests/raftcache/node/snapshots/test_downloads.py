"""Downloading a snapshot in parts."""

from pathlib import Path

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.snapshots import download
from raftcache.storage.snapshot_export import read_export
from tests.support.simulated_nodes import SNAPPY, elected, fill

ALONE = msgspec.structs.replace(SNAPPY, nodes=1)


def read_all(cluster: SimulatedCluster, node: str, index: int, offset: int = 0) -> bytes:
    data = b""
    while True:
        reply = cluster.ask(
            node, "snapshot_read", admin=True, index=index, offset=offset + len(data)
        )
        assert reply["ok"], reply
        assert reply["index"] == index
        if not reply["data"]:
            assert reply["bytes"] == offset + len(data)
            return data
        data += reply["data"]


def test_the_parts_are_the_whole_file_even_if_it_is_replaced_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(download, "PART_BYTES", 1_000)
    cluster, leader, _ = elected(profile=ALONE)
    fill(cluster, leader, 10)
    taken = cluster.ask(leader, "snapshot", admin=True)
    first = cluster.ask(leader, "snapshot_read", admin=True, index=taken["index"])

    fill(cluster, leader, 100)
    assert cluster.published[leader, "snapshot_taken"] > 3, "the file has lost its name"
    rest = read_all(cluster, leader, taken["index"], len(first["data"]))

    assert len(first["data"]) == 1_000
    (tmp_path / "saved").write_bytes(first["data"] + rest)
    read_export(str(tmp_path / "saved")).close()


def test_a_snapshot_stays_open_for_as_long_as_it_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "IDLE_MS", 2_000)
    monkeypatch.setattr(download, "PART_BYTES", 10)
    cluster, leader, _ = elected(profile=ALONE)
    fill(cluster, leader, 10)
    index = cluster.ask(leader, "snapshot", admin=True)["index"]

    for offset in range(0, 80, 10):
        reply = cluster.ask(leader, "snapshot_read", admin=True, index=index, offset=offset)
        assert reply["ok"], reply
        fill(cluster, leader, 20)
        cluster.run_ms(download.IDLE_MS // 2)

    assert cluster.published[leader, "snapshot_taken"] > 3, "the file has lost its name"


def test_a_download_that_ends_does_not_shorten_the_time_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(download, "COMPLETE_MS", 500)
    monkeypatch.setattr(download, "PART_BYTES", 1_000)
    cluster, leader, _ = elected(profile=ALONE)
    fill(cluster, leader, 10)
    slow = cluster.ask(leader, "snapshot", admin=True)["index"]
    first = cluster.ask(leader, "snapshot_read", admin=True, index=slow)
    fill(cluster, leader, 100)

    read_all(cluster, leader, cluster.ask(leader, "snapshot", admin=True)["index"])
    cluster.run_ms(2 * download.COMPLETE_MS)

    assert len(first["data"] + read_all(cluster, leader, slow, 1_000)) == first["bytes"]


def test_a_snapshot_that_nobody_reads_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "IDLE_MS", 500)
    cluster, leader, _ = elected(profile=ALONE)
    fill(cluster, leader, 10)
    taken = cluster.ask(leader, "snapshot", admin=True)
    assert cluster.ask(leader, "snapshot_read", admin=True, index=taken["index"])["ok"]
    fill(cluster, leader, 100)
    cluster.run_ms(1_000)

    reply = cluster.ask(leader, "snapshot_read", admin=True, index=taken["index"])

    assert (reply["error"], reply["applied"]) == ("conflict", "no")


@pytest.mark.slow
def test_only_a_few_snapshots_stay_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "OPEN_MAX", 2)
    cluster, leader, _ = elected(profile=ALONE)
    indexes = []
    for _ in range(3):
        fill(cluster, leader, 30)
        taken = cluster.ask(leader, "snapshot", admin=True)
        indexes.append(taken["index"])
        assert cluster.ask(leader, "snapshot_read", admin=True)["index"] >= taken["index"]
        assert cluster.ask(leader, "snapshot_read", admin=True, index=taken["index"])["ok"]
    fill(cluster, leader, 100)

    found = [
        cluster.ask(leader, "snapshot_read", admin=True, index=index)["ok"] for index in indexes
    ]

    assert found == [False, True, True]


def test_a_download_gets_the_newest_snapshot_or_exactly_the_requested_one() -> None:
    cluster, leader, _ = elected()
    indexes = []
    for _ in range(2):
        fill(cluster, leader, 1)
        indexes.append(cluster.ask(leader, "snapshot", admin=True)["index"])

    def found(**fields):
        return cluster.ask(leader, "snapshot_read", admin=True, **fields).get("index")

    assert [found(index=indexes[0]), found(), found(index=1)] == [*indexes, None]


def test_without_a_snapshot_the_answer_says_how_to_take_one() -> None:
    cluster, leader, _ = elected()

    reply = cluster.ask(leader, "snapshot_read", admin=True)

    assert "take one with `snapshot`" in reply["message"]


def test_a_slow_disk_is_answered_at_the_deadline() -> None:
    cluster, leader, _ = elected(profile=msgspec.structs.replace(SNAPPY, job_us=(900_000, 900_000)))
    fill(cluster, leader, 1)

    reply = cluster.ask(leader, "snapshot_read", admin=True, timeout_ms=100)

    assert reply["error"] == "timeout"
