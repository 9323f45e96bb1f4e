"""A snapshot is due by the size of the log, and by the time that its replay would take."""

import itertools

import msgspec
import pytest

from orchestrator.verification.simulation.profile import Profile
from raftcache.node.snapshots.when_due import LOAD_WINDOW_MS
from raftcache.node.turn_budget import APPLY_MS, APPLY_STEPS, Budget
from raftcache.store import machine
from tests.support.simulated_nodes import (
    SNAPPY,
    caught_up,
    elected,
    fill,
    lose,
    pause_disk,
    ready,
    resume_disk,
    snapshot_size,
)

ENTRIES = 60
ENTRY_SECONDS = APPLY_MS / APPLY_STEPS / 1_000
BY_TIME = Profile(replay_seconds=ENTRIES * ENTRY_SECONDS, slice_bytes=4_096)
"""A simulated entry takes as long as a slice. The log never reaches its size for a snapshot."""
ALONE = msgspec.structs.replace(BY_TIME, nodes=1, history_bytes=1_024, value_bytes_max=10_000)

pytestmark = pytest.mark.slow


def entries_until_snapshot(cluster, node):
    before = cluster.published[node, "snapshot_taken"]
    for count in range(10 * ENTRIES):
        if cluster.published[node, "snapshot_taken"] > before:
            return count
        fill(cluster, node, 1, size=1)
    pytest.fail("no snapshot was taken")


def with_much_data(**changes):
    cluster, node, _ = ready(profile=msgspec.structs.replace(ALONE, **changes))
    for number in range(200):
        assert cluster.ask(node, "set", key=b"large/%d" % number, value=bytes(10_000))["ok"]
    assert cluster.ask(node, "snapshot", admin=True, timeout_ms=60_000)["ok"]
    return cluster, node


def test_short_entries_make_a_snapshot_due_on_every_node() -> None:
    cluster, leader, followers = ready(profile=BY_TIME)

    intervals = [entries_until_snapshot(cluster, leader) for _ in range(3)]

    assert all(0.7 * ENTRIES < entries < 1.5 * ENTRIES for entries in intervals)
    assert all(cluster.published[name, "snapshot_taken"] >= 2 for name in followers)


def test_the_longer_a_snapshot_takes_the_more_work_comes_before_the_next() -> None:
    cluster, node = with_much_data(quick_start=True)

    assert entries_until_snapshot(cluster, node) > 2 * ENTRIES


@pytest.mark.parametrize(("quick_start", "more_seconds"), [(False, 0.2), (True, 0)])
def test_a_start_may_replay_one_more_second_for_each_10_mb(quick_start, more_seconds) -> None:
    sizes = dict.fromkeys(("slice_bytes", "block_bytes", "pace_bytes"), 2**22)
    cluster, node = with_much_data(quick_start=quick_start, **sizes)
    allowed = ENTRIES + more_seconds / ENTRY_SECONDS

    assert 0.7 * allowed < entries_until_snapshot(cluster, node) < allowed + ENTRIES / 2


def test_a_busy_host_causes_no_further_snapshots(monkeypatch) -> None:
    clocks = [itertools.count(step=factor * ENTRY_SECONDS).__next__ for factor in (5, 1)]
    monkeypatch.setattr("raftcache.node.server.Budget", lambda *_: Budget(*clocks))
    cluster, node, _ = ready(profile=ALONE)

    assert 0.7 * ENTRIES < entries_until_snapshot(cluster, node) < 1.5 * ENTRIES


def test_nodes_without_a_disk_take_no_snapshot_for_a_start() -> None:
    profile = msgspec.structs.replace(BY_TIME, durability="memory")
    cluster, leader, followers = ready(profile=profile)

    fill(cluster, leader, 3 * ENTRIES, size=1)

    assert not any(cluster.published[name, "snapshot_started"] for name in (leader, *followers))


def test_a_snapshot_is_due_when_most_of_the_data_is_gone() -> None:
    cluster, node = with_much_data()

    assert cluster.ask(node, "delete_range", prefix=b"large/")["ok"]
    fill(cluster, node, 2, size=1)

    cluster.run_until(lambda: snapshot_size(cluster, node) < 100_000)


def test_a_start_with_a_long_log_takes_its_snapshot_after_the_replay() -> None:
    cluster, leader, (follower, _) = ready(profile=BY_TIME)
    cluster.process(follower).worker.paused = True
    fill(cluster, leader, 3 * ENTRIES, size=1)
    cluster.kill(follower)

    cluster.start(follower)
    cluster.run_until(lambda: cluster.published[follower, "snapshot_taken"])

    assert cluster.process(follower).server.snapshots.snapshots.newest_index > 3 * ENTRIES


def test_the_replay_does_not_end_at_the_outdated_commit_index_of_a_restarted_leader() -> None:
    cluster, leader, (follower, other) = ready(profile=BY_TIME)
    cluster.process(follower).worker.paused = True
    fill(cluster, leader, 2 * ENTRIES, size=1)
    cluster.process(leader).worker.paused = True
    fill(cluster, leader, ENTRIES, size=1)
    caught_up(cluster)
    cluster.run_ms(100)
    cluster.kill(follower)
    fill(cluster, leader, 1)  # Only the same leader can be elected.
    cluster.kill(other)
    cluster.kill(leader)
    cluster.start(follower)
    raft = cluster.start(leader).server.raft
    cluster.run_until(lambda: raft.is_leader)
    pause_disk(cluster, leader)
    cluster.run_ms(100)
    assert ENTRIES < cluster.process(follower).server.store.last_applied < 3 * ENTRIES

    resume_disk(cluster, leader)
    cluster.run_until(lambda: cluster.published[follower, "snapshot_taken"])

    assert cluster.process(follower).server.snapshots.snapshots.newest_index > 3 * ENTRIES


@pytest.mark.parametrize(("missed", "installed"), [(ENTRIES // 10, 0), (ENTRIES // 2, 1)])
def test_a_follower_gets_the_snapshot_instead_of_a_tail_with_much_work(missed, installed) -> None:
    cluster, leader, (follower, _) = ready(profile=BY_TIME)
    entries_until_snapshot(cluster, leader)
    caught_up(cluster)
    cluster.kill(follower)
    fill(cluster, leader, missed, size=1)
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]

    cluster.start(follower)
    caught_up(cluster)

    assert cluster.published[follower, "snapshot_installed"] == installed


def test_the_time_of_a_tiny_snapshot_is_not_scaled_up_to_an_installed_snapshot() -> None:
    cluster, leader, (follower, _) = ready(
        profile=msgspec.structs.replace(ALONE, nodes=3, quick_start=True)
    )
    assert cluster.ask(follower, "snapshot", admin=True)["ok"]
    lose(cluster, lambda source, target, _: follower in (source, target))
    for number in range(200):
        assert cluster.ask(leader, "set", key=b"large/%d" % number, value=bytes(10_000))["ok"]
    assert cluster.ask(leader, "snapshot", admin=True, timeout_ms=60_000)["ok"]
    lose(cluster, lambda *_: False)
    caught_up(cluster)
    assert cluster.published[follower, "snapshot_installed"] == 1

    fill(cluster, leader, 2 * ENTRIES, size=1)

    assert cluster.published[follower, "snapshot_started"] == 2


def test_the_larger_a_snapshot_the_more_log_comes_before_the_next() -> None:
    cluster, leader, _ = elected(profile=SNAPPY)
    for number in range(100):
        assert cluster.ask(leader, "set", key=b"%d" % number, value=bytes(1_000))["ok"]
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    before = cluster.published[leader, "snapshot_started"]
    log_bytes = snapshot_size(cluster, leader) // 2

    fill(cluster, leader, int(0.5 * log_bytes / 200))
    early = cluster.published[leader, "snapshot_started"] - before
    fill(cluster, leader, int(1.5 * log_bytes / 200))

    assert early == 0
    assert 1 <= cluster.published[leader, "snapshot_started"] - before <= 3


def test_a_growing_cache_takes_its_next_snapshot_later() -> None:
    cluster, leader, _ = elected(profile=SNAPPY)
    for number in range(30):
        assert cluster.ask(leader, "set", key=b"%d" % number, value=bytes(1_000))["ok"]
    for _ in range(2):
        assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    snapshots = cluster.process(leader).server.snapshots.snapshots
    due_bytes = [snapshots.schedule.due_bytes(snapshots.newest.size_bytes)]

    for key, size in ((b"0", 1_000), (b"new", 7_000)):
        assert cluster.ask(leader, "set", key=key, value=bytes(size))["ok"]
        due_bytes.append(snapshots.schedule.due_bytes(snapshots.newest.size_bytes))

    assert due_bytes[1] == due_bytes[0]
    assert due_bytes[2] == pytest.approx(1.2 * due_bytes[0], rel=0.02)


def with_long_replay(entries=2 * ENTRIES, **changes):
    """Return a node that delays its next snapshot only because the snapshot is large."""
    sizes = dict.fromkeys(("slice_bytes", "block_bytes", "pace_bytes"), 2**22)
    cluster, node = with_much_data(**sizes, **changes)
    cluster.published.clear()
    fill(cluster, node, entries, size=1)
    assert cluster.published[node, "snapshot_started"] == 0
    return cluster, node


def ask_if_worthwhile(cluster, node):
    return cluster.ask(node, "snapshot", admin=True, if_worthwhile=True, timeout_ms=500)


def rest(cluster, node):
    """Let time pass with the heartbeats of an idle worker."""
    for _ in range(3):
        fill(cluster, node, 1, size=1)
        cluster.run_ms(LOAD_WINDOW_MS)


def restart(cluster, node):
    cluster.kill(node)
    cluster.start(node)
    cluster.run_ms(LOAD_WINDOW_MS // 4)


@pytest.mark.parametrize("occasion", [ask_if_worthwhile, rest, restart])
@pytest.mark.parametrize(("entries", "taken"), [(ENTRIES // 2, 0), (2 * ENTRIES, 1)])
def test_only_a_worthwhile_snapshot_is_taken_early(occasion, entries, taken) -> None:
    cluster, node = with_long_replay(entries)

    occasion(cluster, node)

    assert cluster.published[node, "snapshot_taken"] == taken
    assert ask_if_worthwhile(cluster, node)["skipped"]


def test_no_snapshot_is_worthwhile_without_a_disk() -> None:
    cluster, node = with_long_replay(durability="memory")

    rest(cluster, node)

    assert ask_if_worthwhile(cluster, node)["skipped"]
    assert cluster.published[node, "snapshot_started"] == 0


def test_a_node_at_rest_takes_one_snapshot_in_ten_minutes() -> None:
    cluster, node = with_long_replay()
    rest(cluster, node)
    fill(cluster, node, 2 * ENTRIES, size=1)

    cluster.run_ms(570_000)
    assert cluster.published[node, "snapshot_taken"] == 1
    cluster.run_ms(45_000)
    assert cluster.published[node, "snapshot_taken"] == 2


def test_a_light_steady_load_is_no_rest() -> None:
    cluster, node = with_long_replay(entries=0)

    for _ in range(2 * ENTRIES):
        fill(cluster, node, 1, size=1)
        cluster.run_ms(1_000)

    assert cluster.published[node, "snapshot_started"] == 0
    assert "index" in ask_if_worthwhile(cluster, node)


def test_a_snapshot_stays_worthwhile_until_it_is_stored() -> None:
    cluster, node = with_long_replay()
    cluster.process(node).worker.paused = True
    rest(cluster, node)
    assert cluster.published[node, "snapshot_started"] == 1

    assert ask_if_worthwhile(cluster, node)["error"] == "timeout"


def test_no_snapshot_copies_many_keys_that_are_being_expired(monkeypatch) -> None:
    monkeypatch.setattr(machine, "EXPIRED_MAX", 1)
    cluster, node, _ = ready(profile=ALONE)
    ops = [{"op": "set", "key": b"%d" % key, "value": b"", "ttl_ms": 60_000} for key in range(200)]
    assert cluster.ask(node, "batch", ops=ops)["ok"]

    cluster.sleep(3_600_000)
    cluster.run_until(lambda: cluster.published[node, "snapshot_started"])

    assert cluster.process(node).server.store.key_count == 0
