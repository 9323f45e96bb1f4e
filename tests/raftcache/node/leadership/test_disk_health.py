"""A node with a slow or full disk gives up the leadership if another node can lead."""

import errno

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.leadership.disk_health import BYTES_PER_TIMEOUT
from raftcache.raft.types import Role
from raftcache.storage.wal_format import NEXT_NAME
from tests.support.simulated_nodes import alarms, counter, elected, pause_disk, resume_disk


def test_a_leader_whose_disk_hangs_hands_over() -> None:
    cluster, leader, followers = elected()
    pause_disk(cluster, leader)
    call = cluster.request(leader, "incr", key=b"hits")

    waited_ms = cluster.run_until(lambda: cluster.leader() in followers, within_ms=2_000)

    assert call.outcome == "ok", "a majority had it on disk"
    assert 300 <= waited_ms <= 600
    assert cluster.published[leader, "slow_disk"] == 1
    assert alarms(cluster, leader) == ["slow_disk"]
    assert cluster.ask(followers[0], "incr", key=b"hits")["value"] == 2


def test_a_large_entry_may_take_longer_to_write() -> None:
    cluster, leader, followers = elected()
    pause_disk(cluster, leader)
    write = {"op": "set", "key": b"large", "value": bytes(BYTES_PER_TIMEOUT // 2)}
    cluster.request(leader, "group", do=[write, write])

    waited_ms = cluster.run_until(lambda: cluster.leader() in followers, within_ms=2_000)

    assert 600 <= waited_ms <= 900


@pytest.mark.slow
def test_a_disk_that_is_busy_and_quick_is_not_slow() -> None:
    cluster, leader, _ = elected()

    for _ in range(1_000):
        cluster.request(leader, "incr", key=b"hits")
        cluster.run_ms(1)

    assert cluster.leader() == leader
    assert alarms(cluster, leader) == []


def test_process_pause_raises_no_slow_disk_alarm() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.request(leader, "incr", key=b"hits")
    cluster.run_ms(1)
    cluster.pause(follower)
    cluster.run_ms(3_000)

    cluster.resume(follower)
    cluster.run_ms(100)

    assert cluster.published[follower, "slow_disk"] == 0


def test_a_follower_whose_disk_hangs_does_not_campaign_and_is_not_chosen() -> None:
    cluster, leader, (slow, other) = elected()
    pause_disk(cluster, slow)
    cluster.ask(leader, "incr", key=b"hits")
    cluster.run_ms(500)
    assert alarms(cluster, slow) == ["slow_disk"]

    refused = cluster.ask(leader, "leader_transfer", admin=True, to=slow)
    assert refused["error"] == "conflict"
    cluster.kill(leader)
    cluster.run_ms(2_000)

    assert cluster.process(slow).server.raft.state.role is Role.FOLLOWER
    assert cluster.leader() is None
    resume_disk(cluster, slow)
    cluster.run_until(lambda: cluster.leader() is not None)
    assert counter(cluster, other) == b"1"


def test_the_alarm_ends_some_time_after_the_last_slow_write() -> None:
    cluster, leader, followers = elected()
    pause_disk(cluster, leader)
    cluster.request(leader, "incr", key=b"hits")
    cluster.run_until(lambda: cluster.leader() in followers, within_ms=2_000)

    resume_disk(cluster, leader)
    cluster.run_ms(500)
    assert alarms(cluster, leader) == ["slow_disk"]
    cluster.run_ms(3_000)

    assert alarms(cluster, leader) == []
    successor = cluster.leader()
    assert successor is not None
    assert cluster.ask(successor, "leader_transfer", admin=True, to=leader)["ok"]


def test_leader_stays_if_all_disks_hang() -> None:
    cluster, leader, _ = elected()
    for name in cluster.names:
        pause_disk(cluster, name)
    call = cluster.request(leader, "incr", key=b"hits", timeout_ms=60_000)
    cluster.run_ms(3_000)

    assert not call.done
    for name in cluster.names:
        resume_disk(cluster, name)
    cluster.run_until(lambda: call.done)

    assert call.outcome in ("ok", "timeout/unknown")
    cluster.run_until(lambda: cluster.leader() is not None)


@pytest.mark.slow
def test_stall_of_a_shared_disk_causes_no_leader_change() -> None:
    """Each node's information about the other disks is older than the stall."""
    cluster, leader, followers = elected()
    term = cluster.process(leader).server.raft.state.current_term

    def load(ms: int) -> None:
        for _ in range(ms // 5):
            cluster.request(leader, "incr", key=b"hits", timeout_ms=60_000)
            cluster.run_ms(5)

    load(100)
    for name in (leader, *followers):
        pause_disk(cluster, name)
        load(5)
    while not cluster.published[leader, "slow_disk"]:
        load(5)
    for name in (*followers, leader):
        resume_disk(cluster, name)
    load(1_000)

    assert cluster.leader() == leader
    assert cluster.process(leader).server.raft.state.current_term == term
    assert cluster.ask(leader, "incr", key=b"hits")["ok"]


def fill_segment(cluster: SimulatedCluster, leader: str, full: str) -> None:
    """Write until ``full`` finds no room for another segment."""
    number = 0
    while cluster.process(full).writer.has_room:
        number += 1
        assert number < 50, "a segment is soon full"
        cluster.request(leader, "delete", key=b"%d" % number + b"x" * 500)
        cluster.run_ms(5)


def test_leader_with_a_full_disk_transfers_leadership_to_a_node_with_space() -> None:
    cluster, leader, followers = elected(capacity_bytes=10**6)
    cluster.hosts[leader].disk.capacity_bytes = 1
    fill_segment(cluster, leader, leader)

    cluster.run_until(lambda: cluster.leader() in followers, within_ms=1_000)

    assert alarms(cluster, leader) == ["no_space"]
    assert cluster.ask(followers[0], "incr", key=b"hits")["value"] == 1
    assert cluster.process(leader).alive
    assert cluster.ask(leader, "get", key=b"hits")["value"] == b"1"


@pytest.mark.slow
def test_follower_with_a_full_disk_rejects_commands_but_keeps_voting() -> None:
    cluster, leader, (full, other) = elected(capacity_bytes=10**7)
    cluster.hosts[full].disk.capacity_bytes = 1
    fill_segment(cluster, leader, full)

    for number in range(200):
        cluster.request(leader, "set", key=b"b", value=b"%d" % number + b"x" * 500)
        cluster.run_ms(5)

    assert cluster.process(full).alive
    assert alarms(cluster, full) == ["no_space"]
    assert cluster.ask(leader, "get", key=b"b")["value"].startswith(b"199")
    state = cluster.process(full).server.raft.state
    assert state.log.last_index < cluster.process(leader).server.raft.state.commit_index

    # It can still vote.
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() == other, within_ms=5_000)

    cluster.hosts[full].disk.capacity_bytes = 10**7
    cluster.run_until(lambda: alarms(cluster, full) == [], within_ms=10_000)
    cluster.run_until(
        lambda: len(set(cluster.digests().values())) == 1 and len(cluster.digests()) == 2,
        within_ms=10_000,
    )


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENFILE])
def test_without_a_file_descriptor_for_the_next_segment_nothing_is_lost(code: int) -> None:
    cluster, leader, followers = elected()
    cluster.hosts[leader].disk.fail("create", code, path=NEXT_NAME, times=10_000)
    fill_segment(cluster, leader, leader)

    cluster.run_until(lambda: cluster.leader() in followers, within_ms=1_000)

    assert cluster.process(leader).alive
    assert alarms(cluster, leader) == ["no_space"]
    assert cluster.ask(followers[0], "incr", key=b"hits")["ok"]


def test_a_new_leader_with_a_full_disk_does_not_transfer_to_a_node_that_has_not_answered() -> None:
    cluster, leader, followers = elected(capacity_bytes=10**6)
    for name in cluster.names:
        cluster.kill(name)
        cluster.hosts[name].disk.capacity_bytes = 1
    for name in followers:
        cluster.start(name)
    cluster.run_until(lambda: cluster.leader() is not None)

    cluster.run_ms(50)

    assert cluster.leader() not in (None, leader)
    assert cluster.process(cluster.leader()).server.raft.accepts_proposals


def slow_down(cluster: SimulatedCluster, name: str, ms: int) -> None:
    writer = cluster.process(name).writer
    writer.profile = replace(writer.profile, disk_us=(ms * 970, ms * 1_030))


def run_load(cluster: SimulatedCluster, name: str, ms: int, pause_ms: int) -> None:
    for _ in range(ms // pause_ms):
        cluster.request(name, "incr", key=b"hits", timeout_ms=60_000)
        cluster.run_ms(pause_ms)


@pytest.mark.parametrize("pause_ms", [35, 170, 700])
@pytest.mark.parametrize("sync_ms", [290, 300, 310, 400])
def test_a_leader_stays_if_all_disks_are_about_as_slow_as_the_limit(sync_ms, pause_ms) -> None:
    cluster, leader, _ = elected()
    for name in cluster.names:
        slow_down(cluster, name, sync_ms)

    run_load(cluster, leader, 8_000, pause_ms)

    assert cluster.published[leader, "transfer"] == 0
    assert cluster.leader() == leader


def test_a_write_that_waits_behind_quicker_syncs_is_no_sign_of_a_slow_disk() -> None:
    """Each write takes two syncs of 200 ms, as it does behind the fill of the next segment."""
    cluster, leader, followers = elected()
    for name in cluster.names:
        slow_down(cluster, name, 400 if name == leader else 200)
        cluster.process(name).writer.ms_since_sync = 200

    run_load(cluster, leader, 3_000, 35)

    assert cluster.leader() == leader
    assert [alarms(cluster, name) for name in (leader, *followers)] == [[], [], []]


@pytest.mark.parametrize("pause_ms", [5, 450])
@pytest.mark.parametrize("sync_ms", [200, 1_000])
def test_a_leader_whose_disk_alone_is_slow_hands_over_after_a_timeout(sync_ms, pause_ms) -> None:
    cluster, leader, followers = elected()
    slow_down(cluster, leader, 1_000)
    cluster.process(leader).writer.ms_since_sync = sync_ms

    run_load(cluster, leader, 450, pause_ms)

    assert cluster.leader() in followers
    assert alarms(cluster, leader) == ["slow_disk"]


def test_a_leader_whose_disk_hangs_hands_over_as_soon_as_another_disk_recovers() -> None:
    cluster, leader, followers = elected()
    for name in cluster.names:
        pause_disk(cluster, name)
    cluster.request(leader, "incr", key=b"hits", timeout_ms=60_000)
    cluster.run_ms(10_000)

    for name in followers:
        resume_disk(cluster, name)

    cluster.run_until(lambda: cluster.leader() in followers, within_ms=3_500)


def test_a_leader_stays_if_the_other_disks_become_as_slow_a_moment_later() -> None:
    cluster, leader, followers = elected()
    slow_down(cluster, leader, 400)
    cluster.process(leader).writer.ms_since_sync = 200
    run_load(cluster, leader, 70, 5)

    for name in followers:
        slow_down(cluster, name, 200)
    run_load(cluster, leader, 1_000, 5)

    assert cluster.leader() == leader
    assert alarms(cluster, leader) == []
