"""Snapshot transfers with lost chunks, leader changes, damaged files and full disks."""

import errno
from itertools import pairwise
from random import Random

import msgspec
import pytest

from orchestrator.verification.simulation.world.process import EXIT_DISK_FAILED
from raftcache.node.snapshots.send import QUIET_TICKS_MAX, WINDOW_CHUNKS
from raftcache.protocol.peer import decode_peer_frame
from raftcache.storage.recovery import Recovered
from tests.support.disks import open_handles, truncate
from tests.support.effort import thinned
from tests.support.simulated_nodes import (
    SNAPPY,
    base_index,
    caught_up,
    count_snapshot_bytes,
    elected,
    elections,
    fill,
    isolate,
    left_behind,
    lose,
    snapshot_size,
)

CHUNK_BYTES = 32
WINDOW_BYTES = WINDOW_CHUNKS * CHUNK_BYTES
SMALL_CHUNKS = msgspec.structs.replace(SNAPPY, chunk_bytes=CHUNK_BYTES)


@pytest.mark.slow
def test_snapshot_transfer_resumes_after_a_lost_chunk() -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    sent = count_snapshot_bytes(cluster)
    size = snapshot_size(cluster, leader)
    assert size > 3 * WINDOW_BYTES
    chunks = 0

    def is_lost(_source: str, _target: str, data: bytes) -> bool:
        nonlocal chunks
        chunks += bool(decode_peer_frame(data).chunks)
        return chunks in (7, 20, 21, 40)

    cluster.network.blocks = is_lost
    cluster.start(behind)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_receiving"] == 1
    assert size < sent[leader, behind] <= size + 4 * WINDOW_BYTES


@pytest.mark.slow
def test_snapshot_transfer_resumes_after_a_partition() -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    sent = count_snapshot_bytes(cluster)
    size = snapshot_size(cluster, leader)
    cluster.start(behind)
    cluster.run_until(lambda: sent[leader, behind] > size // 2)

    isolate(cluster, behind)
    cluster.run_ms(1_500)
    cluster.heal()
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_receiving"] == 1
    assert sent[leader, behind] <= size + 2 * WINDOW_BYTES


@pytest.mark.slow
def test_new_leader_restarts_the_transfer_with_its_own_snapshot() -> None:
    cluster, leader, other, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    sent = count_snapshot_bytes(cluster)
    size = snapshot_size(cluster, leader)
    cluster.start(behind)
    cluster.run_until(lambda: sent[leader, behind] > size // 2)

    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() == other)
    fill(cluster, other, 3)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_installed"] >= 1
    assert cluster.published[behind, "snapshot_failed"] == 0


@pytest.mark.parametrize("point", ["disk sync", "disk rename", "job done"])
def test_snapshot_is_resent_if_the_receiver_crashes_before_installing_it(point: str) -> None:
    cluster, leader, _, behind = left_behind()
    process = cluster.start(behind)
    cluster.run_until(lambda: cluster.published[behind, "snapshot_receiving"] > 0)

    def doom(at: str) -> bool:
        keeper = process.server.snapshots
        return at == point and keeper._installer._is_checking

    process.crashes_at = doom
    cluster.run_until(lambda: not process.alive)
    cluster.cut_power(behind)
    cluster.start(behind)
    caught_up(cluster)

    assert cluster.leader() == leader


@pytest.mark.slow
@pytest.mark.parametrize("call", ["create", "write", "sync", "rename"])
def test_snapshot_is_resent_after_a_disk_error_on_the_receiver(call: str) -> None:
    cluster, _, _, behind = left_behind(profile=SMALL_CHUNKS)
    process = cluster.start(behind)
    cluster.hosts[behind].disk.fail(call, errno.ENOSPC, path="incoming", times=2)

    caught_up(cluster)

    assert process.alive
    assert cluster.published[behind, "snapshot_failed"] >= 1
    assert not any("incoming" in path for path in open_handles(cluster.hosts[behind].disk))


@pytest.mark.slow
@pytest.mark.parametrize("call", ["create", "write", "sync", "rename"])
def test_failed_snapshot_write_does_not_affect_the_next_snapshot(call: str) -> None:
    profile = msgspec.structs.replace(SNAPPY, slice_bytes=70_000, snapshot_log_bytes=500_000)
    cluster, leader, _ = elected(profile=profile)
    disk = cluster.hosts[leader].disk
    for number in range(40):
        cluster.ask(leader, "set", key=b"large-%d" % number, value=b"x" * 20_000)
    cluster.run_ms(1_000)
    failed = cluster.published[leader, "snapshot_failed"]
    disk.fail(call, errno.ENOSPC, path="snapshot-next")

    refused = cluster.ask(leader, "snapshot", admin=True)
    fill(cluster, leader, 1)
    taken = cluster.ask(leader, "snapshot", admin=True)

    assert refused["error"] == "conflict"
    assert cluster.published[leader, "snapshot_failed"] == failed + 1
    assert taken["ok"]
    assert not any("snapshot" in path for path in open_handles(disk))
    caught_up(cluster)


@pytest.mark.slow
def test_snapshot_retries_back_off_on_a_full_disk() -> None:
    cluster, leader, _, behind = left_behind()
    cluster.run_until(lambda: cluster.process(leader).server.snapshots.snapshots.taking is None)
    cluster.hosts[leader].disk.fail("create", errno.ENOSPC, path="snapshot-next", times=1_000)
    path = cluster.hosts[leader].damage_snapshot(Random(1))
    fill(cluster, leader, 15)
    cluster.start(behind)
    cluster.run_ms(3_000)

    assert path
    assert 2 <= cluster.published[leader, "snapshot_failed"] <= 5
    assert cluster.published[leader, "snapshot_sending"] <= 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 4)))
def test_a_leader_whose_newest_snapshot_is_damaged_takes_another(seed: int) -> None:
    cluster, leader, _, behind = left_behind(seed)
    cluster.run_ms(1_000)
    before = elections(cluster)
    path = cluster.hosts[leader].damage_snapshot(Random(seed))
    newest = cluster.hosts[leader].snapshots()[-1]
    cluster.start(behind)

    caught_up(cluster)

    disk, directory = cluster.hosts[leader].disk, cluster.hosts[leader].directory
    assert "damaged-" + path.rpartition("/")[2] in disk.names(directory)
    assert cluster.published[leader, "snapshot_damaged"] == 1
    assert cluster.published[leader, "snapshot_sending"] <= 3
    assert cluster.hosts[leader].snapshots()[-1] >= newest
    assert elections(cluster) == before
    cluster.run_ms(100)
    assert not any("snapshot" in path for path in open_handles(disk))


@pytest.mark.slow
def test_truncated_snapshot_is_detected_while_it_is_sent() -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    sent = count_snapshot_bytes(cluster)
    host = cluster.hosts[leader]
    cluster.run_ms(500)  # A snapshot that is due or in progress would replace the one that is sent.
    size = snapshot_size(cluster, leader)
    cluster.start(behind)
    cluster.run_until(lambda: sent[leader, behind] > size // 3)
    name = next(n for n in reversed(host.disk.names(host.directory)) if n.startswith("snapshot-0"))
    truncate(host.disk, f"{host.directory}/{name}", size // 2)

    caught_up(cluster)

    assert cluster.published[leader, "snapshot_damaged"] == 1
    assert sent[leader, behind] < 4 * size


@pytest.mark.slow
def test_snapshot_replaced_during_a_transfer_is_not_reported_as_damaged() -> None:
    profile = msgspec.structs.replace(SMALL_CHUNKS, snapshots_kept=1)
    cluster, leader, _, behind = left_behind(profile=profile, writes=80)
    sent = count_snapshot_bytes(cluster)
    cluster.start(behind)
    cluster.run_until(lambda: sent[leader, behind] > 500)
    lose(cluster, lambda _, target, frame: target == behind and bool(frame.chunks))
    fill(cluster, leader, 40)
    cluster.heal()

    caught_up(cluster)

    assert cluster.published[leader, "snapshot_damaged"] == 0
    assert cluster.published[behind, "snapshot_failed"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(1, 3)))
def test_a_follower_with_a_damaged_newest_snapshot_starts_from_an_older_one(seed: int) -> None:
    cluster, leader, (victim, _) = elected(seed, SNAPPY)
    fill(cluster, leader, 60)
    cluster.kill(victim, power=True)
    assert len(cluster.hosts[victim].snapshots()) >= 2  # A power cut can undo a removal.
    cluster.hosts[victim].damage_snapshot(Random(seed))

    recovered: Recovered = cluster.start(victim).recovered
    caught_up(cluster)

    assert recovered.snapshot is not None
    assert any("kept as" in note for note in recovered.notes)
    assert base_index(cluster, leader) >= recovered.base[0]


@pytest.mark.slow
def test_installs_leave_no_file_open() -> None:
    cluster, leader, _, behind = left_behind()
    for _ in range(3):
        cluster.start(behind)
        caught_up(cluster)
        cluster.run_ms(1_000)
        opened = open_handles(cluster.hosts[behind].disk)
        assert not any("snapshot" in path for path in opened)
        assert not any("snapshot" in path for path in open_handles(cluster.hosts[leader].disk))
        cluster.kill(behind)
        fill(cluster, leader, 40)


@pytest.mark.slow
def test_no_partial_snapshot_file_remains_after_catch_up() -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    sent = count_snapshot_bytes(cluster)
    size = snapshot_size(cluster, leader)
    process = cluster.start(behind)
    cluster.run_until(lambda: sent[leader, behind] > size // 2)
    process.worker.paused = True
    cluster.run_ms(50)
    process.worker.resume()
    caught_up(cluster)
    cluster.run_ms(500)

    names = cluster.hosts[behind].disk.names(cluster.hosts[behind].directory)
    assert not any(name.startswith("incoming-") for name in names)


@pytest.mark.slow
def test_a_lost_chunk_is_sent_again_without_waiting_for_silence() -> None:
    in_order = msgspec.structs.replace(SMALL_CHUNKS, delay_us=(500, 500))  # as over TCP
    cluster, leader, _, behind = left_behind(profile=in_order, writes=80)
    assert snapshot_size(cluster, leader) > 3 * WINDOW_BYTES
    chunks = 0
    sent_ms: list[int] = []

    def is_lost(_source: str, _target: str, data: bytes) -> bool:
        nonlocal chunks
        if decode_peer_frame(data).chunks:
            chunks += 1
            sent_ms.append(cluster.scheduler.now_ms)
        return bool(decode_peer_frame(data).chunks) and chunks == 8

    cluster.network.blocks = is_lost
    cluster.start(behind)
    caught_up(cluster)

    pauses = [later - earlier for earlier, later in pairwise(sent_ms)]
    assert chunks > 8
    assert max(pauses) < QUIET_TICKS_MAX * cluster.profile.tick_ms


@pytest.mark.slow
def test_slow_transfer_under_writes_needs_only_one_snapshot() -> None:
    profile = msgspec.structs.replace(
        SMALL_CHUNKS, chunk_bytes=512, job_us=(5_000, 15_000), held_bytes=2_000
    )
    cluster, leader, (_, behind) = elected(profile=profile)
    cluster.kill(behind)
    for number in range(60):
        assert cluster.ask(leader, "set", key=b"large-%d" % number, value=b"x" * 1_000)["ok"]
    cluster.run_until(lambda: base_index(cluster, leader) > 30)
    cluster.run_ms(2_000)
    cluster.start(behind)
    written = 0
    while cluster.published[behind, "snapshot_installed"] == 0:
        fill(cluster, leader, 1)
        written += 1
        cluster.run_ms(20)
    assert written * 100 > 2 * profile.held_bytes
    fill(cluster, leader, 20)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_installed"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("call", ["open", "read"])
def test_a_checked_snapshot_that_can_not_be_read_for_a_moment_is_read_later(call: str) -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    process = cluster.start(behind)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_sending"] > 0)
    cluster.hosts[behind].disk.fail(call, errno.EMFILE, path="/snapshot-0", times=3)

    caught_up(cluster)

    assert process.alive
    assert cluster.published[behind, "snapshot_installed"] == 1
    cluster.run_ms(100)
    assert not any("snapshot" in path for path in open_handles(cluster.hosts[behind].disk))


@pytest.mark.slow
def test_a_checked_snapshot_that_stays_unreadable_ends_the_node() -> None:
    cluster, leader, _, behind = left_behind(profile=SMALL_CHUNKS, writes=80)
    process = cluster.start(behind)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_sending"] > 0)
    cluster.hosts[behind].disk.fail("open", errno.EMFILE, path="/snapshot-0", times=100)

    cluster.run_until(lambda: not process.alive, within_ms=60_000)

    assert process.exit_code == EXIT_DISK_FAILED


@pytest.mark.parametrize("times", [1, 3])
def test_a_snapshot_that_the_leader_can_not_open_for_a_moment_is_kept_and_sent(times: int) -> None:
    cluster, leader, _, behind = left_behind()
    cluster.run_ms(1_000)
    cluster.hosts[leader].disk.fail("open", errno.EMFILE, path="/snapshot-0", times=times)
    before = cluster.hosts[leader].snapshots()
    cluster.start(behind)

    caught_up(cluster)

    assert cluster.published[leader, "snapshot_sending"] > 1
    assert cluster.published[leader, "snapshot_damaged"] == 0
    assert cluster.hosts[leader].snapshots() == before


def test_a_read_error_in_the_middle_of_loading_a_snapshot_begins_it_again() -> None:
    cluster, _, _, behind = left_behind()
    process, disk = cluster.start(behind), cluster.hosts[behind].disk
    disk.fail("read", errno.ENOMEM, path="/snapshot-0", after=3)

    caught_up(cluster)

    assert (process.alive, disk._faults[0].times) == (True, 0)
    assert cluster.published[behind, "snapshot_installed"] == 1
    assert not any("snapshot" in path for path in open_handles(disk))
