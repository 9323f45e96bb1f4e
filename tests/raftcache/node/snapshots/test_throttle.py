"""How snapshots are throttled."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache.node.snapshots import in_progress
from raftcache.node.snapshots.in_progress import AVERAGED_TICKS, QUIET_SLICES, SnapshotThrottle
from raftcache.node.snapshots.setup import SnapshotSizes
from raftcache.node.snapshots.take import Snapshots
from tests.support.simulated_nodes import elected, fill

SLOW = msgspec.structs.replace(CALM, slice_bytes=256, pace_bytes=1)
SIZES = SnapshotSizes(slice_bytes=100, pace_bytes_min=200, pace_bytes=10_000)


def test_a_snapshot_takes_many_ticks_and_writes_go_on_meanwhile() -> None:
    """§7."""
    cluster, leader, _ = elected(profile=SLOW)
    fill(cluster, leader, 10)
    begun_ms = cluster.scheduler.now_ms
    taking = cluster.request(leader, "snapshot", admin=True)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_started"] == 1)

    fill(cluster, leader, 5)
    under_way = cluster.published[leader, "snapshot_taken"] == 0
    cluster.run_until(lambda: taking.done)

    assert under_way
    assert taking.reply["ok"]
    ticks = (cluster.scheduler.now_ms - begun_ms) // cluster.process(leader).server.tick_ms
    assert 5 <= ticks <= 50
    cluster.kill(leader)
    cluster.start(leader)
    cluster.elect()
    assert len(set(cluster.digests().values())) == 1


@pytest.mark.slow
def test_no_slice_delays_a_request_while_the_snapshot_keeps_its_pace(monkeypatch) -> None:
    sizes = SnapshotSizes(slice_bytes=256, pace_bytes_min=1, pace_bytes=1_024)
    monkeypatch.setattr(type(CALM), "sizes", lambda _: sizes)
    cluster, leader, _ = elected(profile=CALM)
    fill(cluster, leader, 20, size=3_000)
    server, cut = cluster.process(leader).server, Snapshots._cut
    delayed = []

    def observed(snapshots, taking):
        if taking.throttle._owed_bytes <= 0:
            state = server.raft.state
            delayed.append(server.replies.has_any or state.commit_index < state.log.last_index)
        cut(snapshots, taking)

    monkeypatch.setattr(Snapshots, "_cut", observed)
    taking = cluster.request(leader, "snapshot", admin=True, timeout_ms=60_000)
    while not taking.done:
        assert cluster.ask(leader, "get", key=b"other")["ok"]
        assert cluster.ask(leader, "set", key=b"other", value=b"")["ok"]

    assert taking.reply["ok"]
    assert len(delayed) > 50
    assert not any(delayed)


def test_a_busy_node_keeps_only_the_minimum_pace() -> None:
    throttle = SnapshotThrottle(SIZES)
    for _ in range(5):
        throttle.on_tick()

    assert slices(throttle, is_idle=False) == [100, 100]
    assert len(slices(throttle, is_idle=True)) == 98


def test_slices_of_idle_turns_spare_the_requests_of_the_next_ticks() -> None:
    throttle = SnapshotThrottle(SIZES)
    slices(throttle, is_idle=True)
    found = []

    for _ in range(AVERAGED_TICKS + 1):
        throttle.on_tick()
        found.append(sum(slices(throttle, is_idle=False)))

    assert found == [0] * AVERAGED_TICKS + [200]


@pytest.mark.parametrize("written", [[300], [900, 0, 0], [2_000]])
def test_a_snapshot_advances_four_times_as_fast_as_the_log(written) -> None:
    throttle = SnapshotThrottle(SIZES)
    found = []

    for applied_bytes in written * 300:
        throttle.on_tick(applied_bytes)
        found += slices(throttle, is_idle=False)

    assert sum(found) == pytest.approx(4 * 300 * sum(written), rel=0.05)
    assert 100 < max(found) <= 1_600


def test_slices_are_larger_while_no_request_arrives() -> None:
    throttle = SnapshotThrottle(SIZES)
    found = []

    for _ in range(QUIET_SLICES):
        throttle.on_cut(100, 0.01)
        found.append(throttle.slice_bytes)
    throttle.on_request()

    assert found == [100] * (QUIET_SLICES - 1) + [400]
    assert throttle.slice_bytes == 100


def test_a_snapshot_that_a_majority_waits_for_is_cut_as_fast_as_the_disk_takes_it() -> None:
    throttle = SnapshotThrottle(SIZES)
    slices(throttle, is_idle=True)

    throttle.is_disabled = True

    assert throttle.allows_slice(is_idle=False)


def test_a_pause_of_the_process_does_not_let_entries_wait_for_the_whole_snapshot() -> None:
    throttle = SnapshotThrottle(SIZES)
    for _ in range(10):
        throttle.on_work(60)

    slices(throttle, is_idle=False)

    assert 0 < throttle.spent_seconds < 0.5


@pytest.fixture
def taking(monkeypatch):
    """Return a cluster of one node whose slow snapshot of about 100 slices has just begun."""
    monkeypatch.setattr(in_progress, "HEAD_START_SECONDS", 0)
    profile = msgspec.structs.replace(SLOW, nodes=1, disk_us=(50, 50), job_us=(1, 1))
    cluster, leader, _ = elected(profile=profile)
    fill(cluster, leader, 10, size=2_000)
    call = cluster.request(leader, "snapshot", admin=True, timeout_ms=60_000)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_started"])
    return cluster, leader, call


def test_few_entries_are_applied_during_a_snapshot_however_short_they_are(taking) -> None:
    cluster, leader, call = taking
    entries = 0

    while not call.done:
        entries = cluster.ask(leader, "incr", key=b"n")["value"]

    assert 20 < entries < 45


def test_entries_do_not_wait_for_the_disk_of_a_snapshot(taking) -> None:
    cluster, leader, call = taking
    cluster.process(leader).worker.paused = True

    fill(cluster, leader, 60, size=1)

    assert not call.done


def test_a_follower_does_not_fall_behind_for_its_snapshot(monkeypatch) -> None:
    monkeypatch.setattr(SnapshotThrottle, "lacks_time", True)
    cluster, leader, (follower, _) = elected(profile=SLOW)
    server = cluster.process(follower).server
    snapshots = server.snapshots.snapshots
    monkeypatch.setattr(snapshots, "_continue", lambda _: None)  # The snapshot never ends.
    fill(cluster, leader, 5)
    cluster.request(follower, "snapshot", admin=True)
    cluster.run_until(lambda: snapshots.taking and snapshots.taking.writer)

    fill(cluster, leader, 20)

    assert cluster.ask(follower, "get", key=b"any")["ok"]
    assert server.readiness.has_caught_up


def slices(throttle: SnapshotThrottle, *, is_idle: bool) -> list[int]:
    """Take as many slices as the throttle allows, and return their sizes."""
    sizes = []
    while throttle.allows_slice(is_idle=is_idle):
        sizes.append(throttle.slice_bytes)
        throttle.on_cut(sizes[-1], 0.01)
        throttle.on_request()
    return sizes
