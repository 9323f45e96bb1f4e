"""A running node whose files are moved, replaced or deleted forgets nothing it has acknowledged."""

import errno
import itertools

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.world.disk import SimulatedDisk
from raftcache.errors import DiskFailed, StorageError
from raftcache.node.snapshots.log_repair import FILE_CHECK_MS, REPAIR_MS, LogRepair
from raftcache.status import Status
from raftcache.storage.recovery import Recovery
from raftcache.storage.wal_format import NEXT_NAME, segment_number
from tests.support.disks import truncate
from tests.support.simulated_nodes import SNAPPY, alarms, caught_up, fill, ready

ALONE = replace(SNAPPY, nodes=1)
WITHOUT_SNAPSHOTS = replace(ALONE, snapshot_log_bytes=10**6)


def contents(host):
    return {name: host.disk.content(f"{host.directory}/{name}") for name in host.files()}


def segments(host):
    return [f"{host.directory}/{name}" for name in host.files() if segment_number(name)]


def swap(host, files):
    return host.disk.replace_files(host.directory, files)


def copy_over(host, files):
    """Do what `cp` does: existing files keep their inodes."""
    for name, data in files.items():
        if name in host.files():
            host.disk.overwrite(f"{host.directory}/{name}", 0, data)
        else:
            host.disk.put(f"{host.directory}/{name}", data)


def zero_last_frames(host, _):
    path = segments(host)[-1]
    host.disk.overwrite(path, 512, bytes(len(host.disk.content(path)) - 512))


LOSSES = {
    "moved": lambda host, _: swap(host, contents(host)),
    "outdated copy": swap,
    "only the identity": lambda host, old: swap(host, {"identity": old["identity"]}),
    "open segment deleted": lambda host, _: host.disk.remove(segments(host)[-1]),
    "open segment truncated": lambda host, _: truncate(host.disk, segments(host)[-1], 512),
    "open segment overwritten": zero_last_frames,
    "oldest segment deleted": lambda host, _: host.disk.remove(segments(host)[0]),
    "oldest segment truncated": lambda host, _: truncate(host.disk, segments(host)[0], 512),
    "identity deleted": lambda host, _: host.disk.remove(f"{host.directory}/identity"),
}


def with_old_copies(profile, later_writes=25):
    """Return a cluster, its leader, and an outdated copy of each directory."""
    cluster, leader, _ = ready(profile=profile)
    fill(cluster, leader, 15)
    copies = {name: contents(host) for name, host in cluster.hosts.items()}
    fill(cluster, leader, later_writes)
    assert cluster.ask(leader, "set", key=b"last", value=b"kept")["ok"]
    cluster.run_ms(200)
    return cluster, leader, copies


def alarms_after_check(cluster):
    """Simulated nodes only begin their regular check for `status`."""
    cluster.run_ms(FILE_CHECK_MS)
    for name in cluster.names:
        alarms(cluster, name)
    cluster.run_ms(8 * REPAIR_MS)
    return [alarm for name in cluster.names for alarm in cluster.ask(name, "status")["alarms"]]


def assert_survives_power_cut(cluster, key=b"last"):
    for name in cluster.names:
        cluster.kill(name, power=True)
    for name in cluster.names:
        cluster.start(name)
    caught_up(cluster)
    assert cluster.ask(cluster.leader(), "get", key=key)["value"] == b"kept"


def last_index_at_start(cluster, name):
    """Return where the log would end after a kill; None if the node would refuse to start."""
    host, copy = cluster.hosts[name], SimulatedDisk()
    for file, data in contents(host).items():
        copy.put(f"{host.directory}/{file}", data)
    identity = cluster.process(name).recovered.identity
    try:
        found = Recovery(copy, host.directory, identity, may_lack_snapshot=False).check()
    except StorageError:
        return None
    return found.base[0] + len(found.entries)


@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("profile", [ALONE, WITHOUT_SNAPSHOTS, SNAPPY], ids=["one", "log", "all"])
def test_lost_files_are_stored_again(profile, loss):
    cluster, _, copies = with_old_copies(profile)
    for name, host in cluster.hosts.items():
        LOSSES[loss](host, copies[name])

    assert alarms_after_check(cluster) == []

    fill(cluster, cluster.leader(), 1)
    assert_survives_power_cut(cluster)


@pytest.mark.parametrize("later_writes", range(8))  # Each position in a segment.
@pytest.mark.parametrize("loss", [swap, zero_last_frames])
def test_the_next_write_is_acknowledged_only_when_a_start_finds_it(loss, later_writes):
    cluster, name, copies = with_old_copies(ALONE, later_writes)
    loss(cluster.hosts[name], copies[name])

    assert cluster.ask(name, "set", key=b"next", value=b"kept")["ok"]

    assert_survives_power_cut(cluster, b"next")


def test_freed_segments_that_are_copied_back_are_removed():
    cluster, name, copies = with_old_copies(ALONE, 60)
    copy_over(cluster.hosts[name], copies[name])
    assert last_index_at_start(cluster, name) is None

    assert alarms_after_check(cluster) == []

    assert_survives_power_cut(cluster)


@pytest.mark.parametrize("loss", [swap, copy_over])
def test_an_outdated_copy_on_a_full_disk_keeps_the_alarm_and_is_never_started(loss):
    is_in_place = loss is copy_over
    cluster, name, copies = with_old_copies(WITHOUT_SNAPSHOTS, 0 if is_in_place else 25)
    host = cluster.hosts[name]
    loss(host, copies[name])
    host.disk.fail("allocate", errno.ENOSPC, times=10**6)

    alarm = alarms_after_check(cluster)[-1]

    assert Status.of(cluster.ask(name, "status")).repair_failed
    assert "No space left" in alarm
    assert not cluster.ask(name, "set", key=b"refused", value=b"")["ok"]
    assert not cluster.ask(name, "snapshot", admin=True)["ok"]
    assert last_index_at_start(cluster, name) is None
    host.disk.stop_failing()
    assert alarms_after_check(cluster) == []
    assert_survives_power_cut(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("call", ["create", "write", "sync", "rename", "remove", "sync_directory"])
def test_a_repair_continues_after_any_failed_call(call):
    for successes in itertools.count():
        cluster, name, copies = with_old_copies(ALONE)
        disk = cluster.hosts[name].disk
        swap(cluster.hosts[name], copies[name])
        disk.fail(call, errno.ENOSPC, after=successes)
        alarms_after_check(cluster)
        has_failed = disk._faults[0].times == 0
        disk.stop_failing()

        assert alarms_after_check(cluster) == []
        assert_survives_power_cut(cluster)
        if not has_failed:
            break


def test_an_emptied_directory_is_left_alone_until_a_snapshot_is_requested():
    cluster, name, _ = with_old_copies(ALONE)
    swap(cluster.hosts[name], {})

    [alarm] = alarms_after_check(cluster)
    assert alarm.startswith("log_deleted: ")
    assert not cluster.ask(name, "set", key=b"refused", value=b"")["ok"]
    assert cluster.ask(name, "get", key=b"last")["value"] == b"kept"
    assert cluster.hosts[name].files() == []

    assert cluster.ask(name, "snapshot", admin=True)["ok"]
    assert alarms(cluster, name) == []
    assert_survives_power_cut(cluster)


def test_a_node_does_not_vote_until_its_directory_is_back():
    cluster, leader, (name, _) = ready(profile=SNAPPY)
    own = swap(cluster.hosts[name], {})
    cluster.kill(leader)

    cluster.run_ms(3_000)
    assert cluster.leader() is None

    swap(cluster.hosts[name], own)
    caught_up(cluster)
    vote = cluster.process(name).server.raft.state.hard_state
    cluster.kill(name, power=True)
    cluster.start(name)
    assert cluster.process(name).recovered.hard_state == vote


def test_the_others_continue_and_the_directory_of_another_node_is_never_changed():
    cluster, leader, copies = with_old_copies(SNAPPY)
    other = min(set(cluster.names) - {leader})
    swap(cluster.hosts[leader], copies[other])

    [alarm] = alarms_after_check(cluster)

    assert f"belongs to node {other}" in alarm
    fill(cluster, other, 40)
    assert not cluster.ask(leader, "snapshot", admin=True)["ok"]
    assert contents(cluster.hosts[leader]) == copies[other]


@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "overwritten"])
def test_a_lost_next_segment_is_created_again(is_deleted):
    cluster, name, copies = with_old_copies(WITHOUT_SNAPSHOTS)
    host = cluster.hosts[name]
    if is_deleted:
        host.disk.remove(f"{host.directory}/{NEXT_NAME}")
    else:
        copy_over(host, {NEXT_NAME: copies[name][NEXT_NAME]})

    fill(cluster, name, 20)

    assert_survives_power_cut(cluster)


def test_the_copy_of_an_unfinished_snapshot_is_not_published():
    cluster, name, _ = with_old_copies(WITHOUT_SNAPSHOTS)
    host = cluster.hosts[name]
    call = cluster.request(name, "snapshot", admin=True)
    cluster.run_until(lambda: "snapshot-next.tmp" in host.files())

    swap(host, contents(host))
    cluster.run_until(lambda: call.done)

    assert not call.reply["ok"]
    assert host.snapshots() == []


def test_a_snapshot_that_was_deleted_with_its_directory_does_not_fail_the_repair():
    cluster, name, _ = with_old_copies(ALONE)
    host = cluster.hosts[name]
    fill(cluster, name, 1)
    cluster.process(name).server.snapshots.snapshots.begin()
    cluster.run_until(lambda: "snapshot-next.tmp" in host.files())

    swap(host, {})

    assert cluster.ask(name, "snapshot", admin=True)["ok"]
    assert_survives_power_cut(cluster)


def test_terms_do_not_rise_while_a_majority_cannot_store_its_votes():
    cluster, leader, (follower, sound) = ready(profile=SNAPPY)
    for name in (leader, follower):
        swap(cluster.hosts[name], {})
    alarms_after_check(cluster)
    cluster.kill(sound)
    cluster.start(sound)
    cluster.run_ms(3_000)
    term = cluster.ask(sound, "status")["term"]

    cluster.run_ms(3_000)

    assert cluster.ask(sound, "status")["term"] == term


@pytest.mark.parametrize("others", ["have not noticed", "one has lost files", "one is down"])
def test_a_leader_without_files_stays_if_no_other_node_can_be_elected(others):
    cluster, leader, followers = ready(profile=SNAPPY)
    fill(cluster, leader, 1)
    if others == "one has lost files":
        swap(cluster.hosts[followers[0]], {})
        alarms_after_check(cluster)
    elif others == "one is down":
        cluster.kill(followers[0])
    cluster.run_ms(FILE_CHECK_MS)
    for name in cluster.names if others == "have not noticed" else [leader]:
        swap(cluster.hosts[name], {})

    cluster.process(leader).server.snapshots.log_repair._begin_check()
    cluster.ask(leader, "status")
    cluster.run_ms(3_000)

    assert cluster.process(leader).server.has_lost_files
    assert cluster.leader() == leader
    assert cluster.ask(leader, "get", key=b"any")["ok"]
    running = followers[1:] if others == "one is down" else followers
    assert {cluster.ask(name, "status")["role"] for name in running} == {"follower"}


def test_a_node_that_cannot_read_its_entries_again_leaves_no_older_log_to_start_with(monkeypatch):
    cluster, leader, copies = with_old_copies(WITHOUT_SNAPSHOTS)
    host, identity = cluster.hosts[leader], cluster.process(leader).recovered.identity

    def fail(_repair):
        raise DiskFailed("the file was changed")

    monkeypatch.setattr(LogRepair, "_log_in_memory", fail)
    swap(host, copies[leader])
    cluster.run_ms(FILE_CHECK_MS)
    alarms(cluster, leader)
    cluster.run_until(lambda: not cluster.alive)

    with pytest.raises(StorageError):
        Recovery(host.disk, host.directory, identity, may_lack_snapshot=False).check()
