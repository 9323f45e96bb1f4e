"""The time of the last backup is part of the replicated state."""

import re
from types import SimpleNamespace

import pytest

from raftcache.gateway.api import prometheus
from raftcache.status import Status
from raftcache.store.snapshots.backup import BackupFilter
from raftcache.store.snapshots.format import LastBackup, decode_slice
from tests.support.simulated_nodes import SNAPPY, caught_up, configure, fill, ready


def record(cluster, node, unix_ms):
    return cluster.ask(node, "record_backup", admin=True, unix_ms=unix_ms)


def reported(cluster):
    caught_up(cluster)
    return {cluster.ask(each.name, "status")["backup_unix_ms"] for each in cluster.running}


def test_the_last_record_counts_and_takes_no_revision():
    cluster, leader, (follower, _) = ready()
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    assert cluster.ask(leader, "record_backup", unix_ms=1)["error"] == "forbidden"
    assert reported(cluster) == {None}

    for node, unix_ms in ((leader, 9_000), (follower, 5_000)):
        assert record(cluster, node, unix_ms)["store_rev"] == 0
        assert reported(cluster) == {unix_ms}


@pytest.mark.parametrize("writes", [0, 40], ids=["log", "snapshot"])
def test_the_record_survives_a_failover_and_a_restart_of_all_nodes(writes):
    cluster, leader, (absent, other) = ready(profile=SNAPPY)
    cluster.kill(absent)
    record(cluster, leader, 5_000)
    fill(cluster, leader, writes)

    cluster.kill(leader)
    cluster.start(absent)
    assert reported(cluster) == {5_000}
    assert bool(cluster.published[absent, "snapshot_installed"]) is bool(writes)

    cluster.kill(absent)
    cluster.kill(other)
    for name in cluster.names:
        cluster.start(name)
    assert reported(cluster) == {5_000}


def test_a_full_cache_records_a_backup():
    cluster, leader, _ = ready()
    fill(cluster, leader, 10)
    configure(cluster, leader, cache_bytes=1_000)
    assert cluster.ask(leader, "set", key="new", value="1")["error"] == "over_quota"

    assert record(cluster, leader, 5_000)["ok"]


def test_a_backup_leaves_out_the_time_of_the_backup_before_it():
    cluster, leader, _ = ready()
    record(cluster, leader, 5_000)
    run = cluster.process(leader).server.store.begin_snapshot()
    snapshot = list(iter(lambda: run.next_slice(4_096), None))
    backup = BackupFilter(0)

    def kinds(slices):
        return {type(decode_slice(data, number)) for number, data in enumerate(slices)}

    assert LastBackup in kinds(snapshot)
    assert LastBackup not in kinds(backup.complete(list(backup.draft(snapshot))))


def test_the_metric_has_the_age_only_after_a_backup(monkeypatch):
    monkeypatch.setattr(prometheus, "time", SimpleNamespace(time=lambda: 100))
    times = {"never": None, "past": 40_000, "future": 101_000}

    text = prometheus.exposition({name: Status(backup_unix_ms=ms) for name, ms in times.items()})

    ages = re.findall(r'raftcache_backup_age_seconds{node="(\w+)"} (.*)', text.decode())
    assert dict(ages) == {"past": "60.0", "future": "0.0"}
