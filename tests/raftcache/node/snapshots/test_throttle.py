"""When snapshots start, and how they are throttled."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache.node.snapshots.in_progress import BUSY_BYTES, SnapshotThrottle
from tests.support.simulated_nodes import SNAPPY, elected, fill, snapshot_size

SLOW = msgspec.structs.replace(CALM, slice_bytes=256, pace_bytes=1)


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


def test_unused_throttle_budget_does_not_carry_over() -> None:
    pace = SnapshotThrottle(100)
    for _ in range(5):
        pace.on_tick()

    assert slices(pace, of=60) == 2
    pace.on_tick()
    assert slices(pace, of=60) == 2


def test_a_snapshot_is_cut_more_slowly_while_much_is_written() -> None:
    pace = SnapshotThrottle(200)
    found = set()
    for _ in range(5_000):
        pace.on_tick(BUSY_BYTES)
        found.add(slices(pace, of=50))
    pace.on_tick(BUSY_BYTES - 1)

    assert found == {2}
    assert slices(pace, of=50) == 4


def test_ticks_between_large_batches_count_as_busy_until_the_writes_end() -> None:
    pace = SnapshotThrottle(200)
    found = []
    for applied_bytes in [10 * BUSY_BYTES, 0, 0] * 10 + [0] * 20:
        pace.on_tick(applied_bytes)
        found.append(slices(pace, of=50))

    assert {*found[3:30]} == {2}
    assert found[-1] == 4


def test_slices_grow_with_the_writes_up_to_what_a_tick_may_read() -> None:
    pace = SnapshotThrottle(8 * BUSY_BYTES)
    found = []
    for applied_bytes in (BUSY_BYTES // 2, 100 * BUSY_BYTES, 2 * BUSY_BYTES, 0):
        for _ in range(200):
            pace.on_tick(applied_bytes)
        found.append(pace.slice_bytes(1_000))

    assert found == [1_000, 4 * BUSY_BYTES, 2 * BUSY_BYTES, 1_000]


def test_a_snapshot_that_a_majority_waits_for_is_cut_as_fast_as_the_disk_takes_it() -> None:
    pace = SnapshotThrottle(100)
    pace.on_cut(1_000)
    paced = pace.allows_more

    pace.is_disabled = True

    assert not paced
    assert pace.allows_more


def slices(pace: SnapshotThrottle, *, of: int) -> int:
    """Take as many slices as the throttle allows, and return their number."""
    count = 0
    while pace.allows_more:
        pace.on_cut(of)
        count += 1
    return count
