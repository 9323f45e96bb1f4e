"""Trimming of the in-memory log between snapshots."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM, Profile
from raftcache.node.snapshots.log_trim import (
    CUT_BYTES,
    ENTRY_OVERHEAD_BYTES,
    GIVE_BACK_BYTES,
    LogTrimmer,
)
from tests.support.simulated_nodes import SNAPPY, base_index, commit_index, elected, fill

SHORT = msgspec.structs.replace(CALM, applied_bytes=1_000)
"""Some six entries of these tests stay in memory, and no snapshot is due."""


def test_replicated_entries_are_trimmed_from_memory_without_a_snapshot() -> None:
    cluster, leader, _ = elected(profile=SHORT)
    fill(cluster, leader, 40)
    cluster.run_ms(300)

    for name in cluster.names:
        log = cluster.process(name).server.raft.state.log
        assert log.base_index > 30
        assert 3 <= len(log.entries) <= 8
        assert cluster.published[name, "snapshot_started"] == 0
        assert cluster.published[name, "compacted"] == 0, (
            "at every tick nobody would want to read it"
        )


@pytest.mark.slow
def test_log_compaction_after_a_snapshot_publishes_an_event() -> None:
    cluster, leader, _ = elected(profile=SNAPPY)
    fill(cluster, leader, 60)

    cluster.run_until(lambda: cluster.published[leader, "compacted"] > 0, within_ms=20_000)

    assert cluster.published[leader, "snapshot_taken"] >= 1


@pytest.mark.slow
def test_snapshot_frequency_follows_snapshot_log_bytes() -> None:
    profile = msgspec.structs.replace(SNAPPY, snapshot_log_bytes=10_000)
    cluster, leader, (_, away) = elected(profile=profile)
    taken: dict[str, list[int]] = {name: [] for name in cluster.names}
    for _ in range(3):
        for name in cluster.names:
            taken[name].append(-cluster.published[name, "snapshot_taken"])
        for _ in range(6):
            fill(cluster, leader, 10, size=700)
            assert cluster.ask(leader, "compact", admin=True)["ok"]  # keeps snapshots small
        cluster.run_ms(200)
        for name in cluster.names:
            taken[name][-1] += cluster.published[name, "snapshot_taken"]
        cluster.kill(away)
        fill(cluster, leader, 20, size=700)
        cluster.start(away)
        cluster.run_until(lambda: commit_index(cluster, away) >= commit_index(cluster, leader))

    written = 60 * (ENTRY_OVERHEAD_BYTES + 700)
    least, most = written // 12_500 - 1, written // 7_500 + 1
    assert all(least <= count <= most for counts in taken.values() for count in counts), taken


@pytest.mark.slow
@pytest.mark.parametrize("profile", [SNAPPY, SHORT])
def test_size_of_the_in_memory_log_is_tracked_exactly(profile: Profile) -> None:
    cluster, leader, (other, away) = elected(profile=profile)
    for name in (away, other, away):
        fill(cluster, leader, 20)
        cluster.kill(name)
        fill(cluster, leader, 20)
        cluster.start(name)
        cluster.run_until(lambda name=name: commit_index(cluster, name) > 0)
        cluster.run_ms(500)

        for process in cluster.running:
            server = process.server
            state = server.raft.state
            applied = [one for one in state.log.entries if one.index <= state.last_applied]
            size_bytes = sum(len(one.data) + ENTRY_OVERHEAD_BYTES for one in applied)
            assert server.snapshots.snapshots.log._size_bytes == size_bytes


def test_leader_keeps_the_entries_that_a_follower_lacks() -> None:
    cluster, leader, (other, away) = elected(profile=SHORT)
    fill(cluster, leader, 3)
    cluster.kill(away)
    fill(cluster, leader, 60)
    kept, shed = base_index(cluster, leader), base_index(cluster, other)

    cluster.start(away)
    cluster.run_until(lambda: commit_index(cluster, away) >= commit_index(cluster, leader))
    cluster.run_ms(300)

    assert kept < 10
    assert shed > 50
    assert cluster.published[away, "snapshot_receiving"] == 0
    assert base_index(cluster, leader) > 50
    assert len(set(cluster.digests().values())) == 1


def test_follower_behind_the_log_of_a_new_leader_gets_a_snapshot() -> None:
    cluster, leader, (other, away) = elected(profile=SHORT)
    fill(cluster, leader, 3)
    cluster.kill(away)
    fill(cluster, leader, 60)
    cluster.kill(leader)
    cluster.start(away)
    cluster.run_until(lambda: cluster.leader() == other, within_ms=20_000)

    cluster.run_until(lambda: cluster.published[away, "snapshot_installed"] > 0, within_ms=20_000)
    cluster.start(leader)
    cluster.elect()
    fill(cluster, other, 5)
    cluster.run_ms(300)

    assert cluster.published[other, "snapshot_started"] == 1
    assert len(set(cluster.digests().values())) == 1


def test_snapshot_needed_for_a_majority_replaces_a_stale_one_and_is_not_throttled() -> None:
    """The snapshot in progress ends before the entries that the follower lacks."""
    slow = msgspec.structs.replace(SHORT, slice_bytes=256, pace_bytes=1)
    cluster, leader, (other, away) = elected(profile=slow)
    fill(cluster, leader, 3)
    cluster.kill(away)
    fill(cluster, leader, 60)
    asked = cluster.request(other, "snapshot", admin=True, timeout_ms=8_000)
    cluster.run_until(lambda: cluster.published[other, "snapshot_started"] == 1)
    useless = commit_index(cluster, other)
    fill(cluster, leader, 20)
    assert base_index(cluster, other) > useless
    cluster.kill(leader)
    cluster.start(away)
    cluster.run_until(lambda: cluster.leader() == other, within_ms=20_000)

    cluster.run_until(lambda: cluster.published[other, "snapshot_started"] == 2)
    begun_ms = cluster.scheduler.now_ms
    cluster.run_until(lambda: cluster.published[other, "snapshot_taken"] > 0)
    taken_ms = cluster.scheduler.now_ms - begun_ms
    cluster.run_until(lambda: asked.done)
    cluster.run_until(lambda: cluster.published[away, "snapshot_installed"] > 0)

    keeper = cluster.process(other).server.snapshots
    newest = keeper.snapshots.newest
    assert taken_ms * slow.slice_bytes < newest.size_bytes * slow.tick_ms, "a slice per tick"
    assert asked.reply["ok"]
    assert asked.reply["index"] > useless


@pytest.mark.slow
def test_entries_after_a_snapshot_in_transfer_are_retained() -> None:
    profile = msgspec.structs.replace(SNAPPY, applied_bytes=0, job_us=(20_000, 40_000))
    cluster, leader, (_, away) = elected(profile=profile)
    fill(cluster, leader, 3)
    cluster.kill(away)
    fill(cluster, leader, 40)
    cluster.run_until(lambda: base_index(cluster, leader) > 10, within_ms=20_000)
    cluster.start(away)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_sending"] > 0)

    fill(cluster, leader, 30)
    cluster.run_until(lambda: cluster.published[away, "snapshot_installed"] > 0, within_ms=20_000)
    cluster.elect()
    cluster.run_until(lambda: commit_index(cluster, away) >= commit_index(cluster, leader))

    assert cluster.published[away, "snapshot_installed"] == 1


def test_log_is_trimmed_and_memory_released_in_small_steps() -> None:
    cluster, leader, _ = elected()
    fill(cluster, leader, 60)
    cluster.run_ms(300)
    raft = cluster.process(leader).server.raft
    log, data = raft.state.log, bytes(CUT_BYTES)
    log.entries[:] = [msgspec.structs.replace(entry, data=data) for entry in log.entries]
    given_back: list[int] = []
    follower = next(iter(raft.state.progress.values()))
    stored, follower.match_index = follower.match_index, 0
    applied = LogTrimmer(
        raft,
        applied_bytes=0,
        held_bytes_max=2**40,
        release_memory=lambda: given_back.append(log.base_index),
    )
    for _ in range(raft.state.last_applied):
        applied.on_applied(CUT_BYTES)

    applied.on_tick()
    assert log.base_index == 0
    follower.match_index = stored
    for tick in range(1, 10):
        applied.on_tick()
        assert log.base_index == tick

    portion = GIVE_BACK_BYTES // CUT_BYTES
    assert given_back == [portion, 2 * portion]
