"""A running node replaces a snapshot that it has lost."""

import errno

import pytest
from msgspec.structs import replace

from raftcache.node.snapshots.log_repair import FILE_CHECK_MS
from raftcache.node.snapshots.take import RETRY_TICKS
from tests.support.disks import DAMAGE
from tests.support.simulated_nodes import SNAPPY, alarms, caught_up, fill, left_behind, ready

ALONE = replace(SNAPPY, nodes=1, snapshots_kept=1)
"""Only its memory can replace the snapshot of this node."""


def snapshot(cluster, name, **fields):
    return cluster.ask(name, "snapshot", admin=True, **fields)


def with_snapshot(profile=ALONE):
    """Return a quiet cluster, a node, its disk, and the reply that names its snapshot."""
    cluster, leader, others = ready(profile=profile)
    name = min(others, default=leader)
    fill(cluster, leader, 30)
    cluster.run_ms(200)
    taken = snapshot(cluster, name)
    cluster.run_ms(100)
    cluster.events = []
    return cluster, name, cluster.hosts[name].disk, taken


def check_files(cluster, name):
    """Return the alarms after the next regular check. Simulated nodes only check for `status`."""
    cluster.run_ms(FILE_CHECK_MS)
    alarms(cluster, name)
    cluster.run_ms(200)
    return cluster.ask(name, "status")["alarms"]


def assert_repaired(cluster, name, taken):
    cluster.run_ms(200)
    reports = [event for event in cluster.events if event["kind"] == "snapshot_damaged"]
    assert [event["path"] for event in reports] == [taken["path"]]
    assert reports[0]["reason"].startswith(taken["path"])
    cluster.kill(name, power=True)
    cluster.start(name)
    assert cluster.process(name).server.snapshots.snapshots.newest_index >= taken["index"]
    caught_up(cluster)
    assert cluster.process(name).server.key_count == 10


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_request_for_a_snapshot_never_gets_a_damaged_file(damage):
    cluster, name, disk, taken = with_snapshot()
    sound = disk.content(taken["path"])
    cluster.ask(name, "snapshot_read", admin=True)  # The file stays open.
    DAMAGE[damage](disk, taken["path"])

    assert snapshot(cluster, name)["index"] == taken["index"]

    read = cluster.ask(name, "snapshot_read", admin=True, index=taken["index"])
    assert read["data"] == disk.content(taken["path"]) == sound
    assert_repaired(cluster, name, taken)


@pytest.mark.parametrize("profile", [ALONE, SNAPPY], ids=["leader", "follower"])
@pytest.mark.parametrize("damage", ["delete", "truncate"])
@pytest.mark.parametrize("finder", ["node", "download"])
def test_a_deleted_or_truncated_snapshot_is_replaced(profile, damage, finder):
    cluster, name, disk, taken = with_snapshot(profile)
    DAMAGE[damage](disk, taken["path"])

    if finder == "node":
        assert check_files(cluster, name) == []
    else:
        assert not cluster.ask(name, "snapshot_read", admin=True, index=taken["index"])["ok"]

    assert_repaired(cluster, name, taken)


@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGE)
def test_a_snapshot_is_replaced_when_a_follower_needs_it(damage):
    cluster, leader, _, behind = left_behind()
    cluster.run_ms(200)
    taken = snapshot(cluster, leader)
    cluster.events = []
    DAMAGE[damage](cluster.hosts[leader].disk, taken["path"])

    cluster.start(behind)

    caught_up(cluster)
    reasons = [event["reason"] for event in cluster.events if event["kind"] == "snapshot_failed"]
    assert all(f"{taken['path'].rpartition('/')[2]} from {leader}" in text for text in reasons)
    assert_repaired(cluster, leader, taken)


def test_a_snapshot_is_replaced_when_the_node_checks_it_to_free_the_older_snapshot():
    cluster, name, disk, taken = with_snapshot(replace(ALONE, snapshots_kept=2))
    DAMAGE["flip"](disk, taken["path"])

    cluster.process(name).server.snapshots._disk.free_oldest()

    assert_repaired(cluster, name, taken)


def test_a_client_can_report_a_snapshot_that_is_not_up_to_date_any_more():
    cluster, name, disk, taken = with_snapshot(replace(ALONE, snapshots_kept=2))
    DAMAGE["flip"](disk, taken["path"])
    fill(cluster, name, 1)

    assert snapshot(cluster, name, verify=taken["index"])["index"] > taken["index"]

    assert_repaired(cluster, name, taken)


def test_a_wrong_report_or_a_passing_error_changes_nothing():
    cluster, name, disk, taken = with_snapshot()

    for index in (1, taken["index"], 10**9):
        assert snapshot(cluster, name, verify=index)["path"] == taken["path"]
    disk.fail("read", errno.ENOMEM)
    assert snapshot(cluster, name)["ok"]

    assert not [event for event in cluster.events if event["kind"].startswith("snapshot")]


def test_a_repair_that_fails_is_repeated():
    cluster, name, disk, taken = with_snapshot()
    disk.remove(taken["path"])
    disk.fail("create", errno.ENOSPC)

    check_files(cluster, name)
    assert cluster.published[name, "snapshot_failed"] == 1
    cluster.run_ms(RETRY_TICKS * ALONE.tick_ms)
    check_files(cluster, name)

    assert_repaired(cluster, name, taken)
