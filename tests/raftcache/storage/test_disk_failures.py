"""Disk errors stop the log without losing acknowledged entries."""

import errno
import threading
from collections.abc import Callable
from itertools import count

import pytest

from orchestrator.verification.simulation.world.disk import SECTOR_BYTES
from raftcache.errors import DiskFailed
from raftcache.storage.wal import Wal
from raftcache.storage.wal_writer import WalWriter
from tests.support.disks import ScriptedDisk

from .builders import (
    DIRECTORY,
    append,
    batch,
    copy_of,
    entry,
    frame_offsets,
    make,
    recovered_from,
    release_all,
    reopen,
    segment_path,
)


def opened(disk: ScriptedDisk, *, segment_bytes: int = 4096) -> Wal:
    make(DIRECTORY, disk, segment_bytes=segment_bytes)
    return reopen(DIRECTORY, disk, segment_bytes=segment_bytes)[0]


class Filling:
    """Appends until a call fails, and counts the acknowledged entries."""

    def __init__(self, wal: Wal, *, prepare: bool = False, data: bytes = bytes(700)) -> None:
        self.wal = wal
        self.prepare = prepare
        self.data = data
        self.promised = 0

    def run(self) -> None:
        for index in range(1, 101):
            append(self.wal, batch(entry(index, data=self.data), term=1))
            self.promised = index
            if self.prepare:
                self.wal.prepare()


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("call", ["write", "sync", "rename", "sync_directory"])
@pytest.mark.parametrize("after", range(12))
def test_failed_disk_call_stops_writes_and_loses_no_acknowledged_entry(
    call: str, code: int, after: int
) -> None:
    """A retried fsync can succeed although the data is lost."""
    disk = ScriptedDisk()
    wal = opened(disk)
    disk.fail(call, code, after=after)
    filling = Filling(wal, prepare=call.startswith(("rename", "sync_d")))
    with pytest.raises(DiskFailed, match="could not"):
        filling.run()
    promised = filling.promised
    changes = disk.calls.copy()

    with pytest.raises(DiskFailed):
        wal.write([batch(entry(1))])
    with pytest.raises(DiskFailed):
        wal.sync()
    with pytest.raises(DiskFailed):
        wal.prepare()
    with pytest.raises(DiskFailed):
        release_all(wal, 1)
    wal.close(clean=True)

    assert disk.calls - changes == {"remove": 1} or disk.calls == changes, "at most tidying up"
    disk.lose_cache()
    recovered = recovered_from(disk)
    assert promised <= len(recovered.entries) <= promised + 1


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("call", ["write", "sync", "rename", "sync_directory"])
@pytest.mark.parametrize("after", range(12))
def test_entries_recovered_after_any_failed_call_are_durable(
    call: str, code: int, after: int
) -> None:
    disk = ScriptedDisk()
    filling = Filling(opened(disk))
    disk.fail(call, code, after=after)
    with pytest.raises(DiskFailed):
        filling.run()
    disk.kill_process()
    wal, recovered = reopen(DIRECTORY, disk, segment_bytes=4096)
    count = len(recovered.entries)

    append(wal, batch(entry(count + 1)))
    disk.lose_cache()

    assert recovered_from(disk).entries == [*recovered.entries, entry(count + 1)]


def test_data_cached_after_a_failed_fsync_is_rewritten_on_recovery() -> None:
    """Linux marks such pages as clean: they can be read, but a power cut loses them."""
    disk = ScriptedDisk()
    wal = opened(disk)
    append(wal, batch(entry(1), term=1))
    wal.write([batch(entry(2))])
    disk.fail("sync", errno.EIO)
    with pytest.raises(DiskFailed):
        wal.sync()
    disk.kill_process()
    first = recovered_from(disk)
    assert len(first.entries) == 2, "the cache has it"

    disk.lose_cache()

    assert recovered_from(disk).entries == first.entries


@pytest.mark.parametrize(
    ("call", "after"), [("write", 0), ("write", 1), ("sync", 0), ("sync", 1), ("sync_directory", 0)]
)
def test_failed_recovery_leaves_no_remains_of_a_torn_write(call: str, after: int) -> None:
    disk = ScriptedDisk()
    wal = opened(disk, segment_bytes=8192)
    append(wal, batch(entry(1), term=1))
    wal.write([batch(entry(2, data=b"x" * 2000))])
    lost = frame_offsets(disk.content(segment_path()))[-1] // SECTOR_BYTES - 2
    disk.lose_cache(keep=lambda sector: sector != lost)
    assert recovered_from(copy_of(disk)).torn_bytes > 0
    disk.fail(call, errno.EIO, after=after)
    with pytest.raises(DiskFailed):
        recovered_from(disk)
    disk.kill_process()
    wal, recovered = reopen(DIRECTORY, disk)
    assert recovered.entries == [entry(1)]

    append(wal, batch(entry(2)))
    disk.lose_cache()

    assert recovered_from(disk).entries == [entry(1), entry(2)]


def test_full_disk_is_detected_while_space_for_votes_remains() -> None:
    disk = ScriptedDisk(capacity_bytes=4096 * 3)
    wal = opened(disk)
    index = 0
    while wal.has_room:
        index += 1
        append(wal, batch(entry(index, data=bytes(300)), term=1))
        wal.prepare()

    for term in range(2, 6):
        append(wal, batch(term=term, vote="n2#1"))
        wal.prepare()
    assert [wal.has_room] == [False]
    disk.capacity_bytes = None
    wal.prepare()
    assert [wal.has_room] == [True]
    for more in range(index + 1, index + 40):
        append(wal, batch(entry(more, data=bytes(300))))

    wal.close(clean=False)
    recovered = recovered_from(disk)
    assert len(recovered.entries) == index + 39
    assert recovered.hard_state.current_term == 5


def test_a_node_whose_disk_ran_full_starts_again() -> None:
    disk = ScriptedDisk(capacity_bytes=4096 * 3)
    wal = opened(disk)
    filling = Filling(wal)
    with pytest.raises(DiskFailed, match="No space left"):
        filling.run()
    disk.kill_process()

    wal, recovered = reopen(DIRECTORY, disk, segment_bytes=4096)

    assert len(recovered.entries) == filling.promised
    assert not wal.has_room


def test_a_disk_that_fails_otherwise_while_preparing_ends_the_log() -> None:
    disk = ScriptedDisk()
    wal = opened(disk, segment_bytes=1024 * 1024)
    append(wal, batch(entry(1, data=bytes(200_000)), term=1))
    disk.fail("sync", errno.EIO)

    with pytest.raises(DiskFailed, match=r"prepare the next segment after .*: Input/output error"):
        wal.prepare()


def test_open_on_a_failing_disk_raises_and_unlocks_the_directory() -> None:
    disk = ScriptedDisk()
    make(DIRECTORY, disk)
    for call in ("sync", "write", "sync_directory", "open", "read", "create"):
        disk.fail(call, errno.EIO)

        with pytest.raises(DiskFailed, match="Input/output error"):
            reopen(DIRECTORY, disk)

    assert recovered_from(disk).entries == []


@pytest.mark.parametrize("call", ["write", "sync"])
def test_writer_thread_reports_a_failure_and_acknowledges_nothing_more(call: str) -> None:
    disk = ScriptedDisk()
    notified = threading.Semaphore(0)
    wal = opened(disk, segment_bytes=65_536)
    writer = WalWriter(wal, notified.release)
    writer.submit(batch(entry(1), term=1))
    writer.begin()
    assert notified.acquire(timeout=30)
    disk.fail(call, errno.EIO)

    writer.submit(batch(entry(2)))
    writer.begin()
    assert notified.acquire(timeout=30)
    writer.submit(batch(entry(3)))
    with pytest.raises(DiskFailed):
        writer.close(clean=True)

    assert isinstance(writer.failure, DiskFailed)
    assert writer.persisted == 1
    assert writer.queued_bytes > 0


def test_a_defect_in_the_writer_thread_is_a_failure_too() -> None:
    """A thread that dies in silence would leave clients waiting for ever."""
    notified = threading.Semaphore(0)
    writer = WalWriter(opened(ScriptedDisk()), notified.release)

    writer.submit(batch(entry(7)))
    writer.begin()
    assert notified.acquire(timeout=30)

    assert "the log has no gaps" in str(writer.failure)
    with pytest.raises(DiskFailed):
        writer.close(clean=True)


def test_writer_reports_when_the_disk_fills_and_frees_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftcache.storage.wal_writer.ROOM_SECONDS", 0.01)
    disk = ScriptedDisk(capacity_bytes=4096 * 3)
    changed = threading.Semaphore(0)
    writer = WalWriter(opened(disk), changed.release)

    def notified_when(done: Callable[[], bool]) -> None:
        while not done():
            assert changed.acquire(timeout=30)

    index = 0
    for _ in range(3):
        disk.capacity_bytes = disk.used_bytes
        while writer.has_room:
            index += 1
            ticket = writer.submit(batch(entry(index, data=bytes(300)), term=1))
            writer.begin()
            notified_when(lambda ticket=ticket: writer.persisted >= ticket)
            writer.submit(batch(term=1))  # The next write updates `has_room`.
            writer.begin()
            notified_when(lambda ticket=ticket: writer.persisted > ticket)
        assert writer.failure is None

        disk.capacity_bytes = None
        notified_when(lambda: writer.has_room)

    writer.close(clean=True)
    assert len(recovered_from(disk).entries) == index


def test_a_failure_names_the_file() -> None:
    disk = ScriptedDisk()
    wal = opened(disk)
    disk.fail("write", errno.EIO)

    with pytest.raises(DiskFailed, match=rf"write to {segment_path()}: Input/output error"):
        append(wal, batch(entry(1), term=1))


@pytest.mark.slow
@pytest.mark.parametrize(
    "call", ["create", "allocate", "write", "sync", "rename", "sync_directory"]
)
@pytest.mark.parametrize("times", [1, 3])
def test_log_resumes_after_waiting_for_disk_space(call: str, times: int) -> None:
    for after in range(25):
        disk = ScriptedDisk()
        wal = opened(disk)
        waits = count(1)
        wal.wait_for_room = lambda waits=waits: next(waits) > 0
        disk.fail(call, errno.ENOSPC, after=after, times=times)
        filling = Filling(wal)
        filling.run()

        assert filling.promised == 100
        assert next(waits) == 1 + times
        disk.lose_cache()
        assert len(recovered_from(disk).entries) == 100


def test_data_dropped_by_a_full_disk_is_rewritten_before_sync_returns() -> None:
    disk = ScriptedDisk()
    wal = opened(disk)
    wal.wait_for_room = lambda: True
    for index in range(1, 9):
        wal.write([batch(entry(index), term=1)])
        disk.fail("sync", errno.ENOSPC, times=2)
        wal.sync()

    disk.lose_cache()
    assert len(recovered_from(disk).entries) == 8


def test_writer_reports_a_full_disk_and_resumes_when_space_returns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("raftcache.storage.wal_writer.ROOM_SECONDS", 0.01)
    disk = ScriptedDisk()
    changed = threading.Semaphore(0)
    writer = WalWriter(opened(disk), changed.release)
    for ticket in range(1, 4):
        disk.fail("write", errno.ENOSPC, times=10**9)
        assert writer.submit(batch(entry(ticket), term=1)) == ticket
        writer.begin()
        while writer.has_room:
            assert changed.acquire(timeout=30)
        assert writer.persisted == ticket - 1
        disk.stop_failing()
        while writer.persisted < ticket or not writer.has_room:
            assert changed.acquire(timeout=30)
    writer.close(clean=True)
    assert len(recovered_from(disk).entries) == 3


def test_a_writer_is_closed_while_it_waits_for_room() -> None:
    disk = ScriptedDisk()
    changed = threading.Semaphore(0)
    writer = WalWriter(opened(disk), changed.release)
    disk.fail("write", errno.ENOSPC, times=10**9)
    writer.submit(batch(entry(1), term=1))
    writer.begin()
    while writer.has_room:
        assert changed.acquire(timeout=30)

    writer.close(clean=True)

    disk.stop_failing()
    assert recovered_from(disk).entries in ([], [entry(1)])


@pytest.mark.parametrize("call", ["remove", "sync_directory"])
def test_a_segment_that_can_not_be_freed_on_a_full_disk_is_freed_later(call: str) -> None:
    disk = ScriptedDisk()
    wal = opened(disk)
    Filling(wal).run()
    size = wal.size_bytes + SECTOR_BYTES  # with the frame that names the freed segments
    for _ in range(2):
        disk.fail(call, errno.ENOSPC)
        assert not wal.release(50)
        assert wal.size_bytes == size

    release_all(wal, 50)
    assert wal.size_bytes < size
    append(wal, batch(entry(101)))


@pytest.mark.parametrize("call", ["create", "write", "sync", "rename", "sync_directory"])
def test_a_log_that_is_not_synced_can_be_closed_on_a_full_disk(call: str) -> None:
    disk = ScriptedDisk()
    make(DIRECTORY, disk)
    for index in range(1, 3):
        wal, _ = reopen(DIRECTORY, disk, durability="os")
        append(wal, batch(entry(index), term=1))
        disk.fail(call, errno.ENOSPC, path="identity")
        wal.close(clean=True)
        disk.stop_failing()

    assert len(recovered_from(disk).entries) == 2


def test_a_log_that_is_synced_is_closed_without_another_sync() -> None:
    disk = ScriptedDisk()
    wal = opened(disk)
    append(wal, batch(entry(1), term=1))
    disk.fail("sync", errno.ENOSPC)

    wal.close(clean=True)

    disk.stop_failing()
    disk.lose_cache()
    assert recovered_from(disk).entries == [entry(1)]
