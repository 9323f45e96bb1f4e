"""The writer thread: tickets, group commit, failures."""

import os
import shutil
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftcache.storage import files
from raftcache.storage import wal_writer as module
from raftcache.storage.wal import Wal, WalBatch
from raftcache.storage.wal_writer import WalWriter

from .builders import batch, entry, make, reopen


class _Waiter:
    """Counts notifications and lets a test wait until a condition holds."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self.count = 0

    def notify(self) -> None:
        with self._changed:
            self.count += 1
            self._changed.notify_all()

    def wait_persisted(self, writer: WalWriter, ticket: int) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: writer.persisted >= ticket, timeout=30)


def test_each_sync_of_the_writer_counts_as_progress(tmp_path: Path, monkeypatch) -> None:
    now = 10
    monkeypatch.setattr(files, "time", SimpleNamespace(monotonic=lambda: now))
    make(str(tmp_path))
    waiter = _Waiter()
    writer = WalWriter(reopen(str(tmp_path))[0], waiter.notify)
    ticket = writer.submit(batch(entry(1), term=1))
    writer.begin()
    waiter.wait_persisted(writer, ticket)
    seen = []

    def job():
        nonlocal now
        now = 12
        seen.append(writer.ms_since_sync)
        files.OS_FILES.sync_directory(str(tmp_path))

    writer.run(job)
    writer.close(clean=True)
    now = 13
    files.OS_FILES.sync_directory(str(tmp_path))  # Another thread's sync is no progress of the log.

    assert [*seen, writer.ms_since_sync] == [2_000, 1_000]


def test_batch_is_durable_once_persisted_reaches_its_ticket(tmp_path: Path) -> None:
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    waiter = _Waiter()
    writer = WalWriter(wal, waiter.notify)

    tickets = [writer.submit(batch(entry(i), term=1)) for i in range(1, 101)]
    writer.begin()
    waiter.wait_persisted(writer, 100)
    writer.close(clean=False)

    assert tickets == list(range(1, 101))
    assert writer.failure is None
    assert writer.queued_bytes == 0
    wal, recovered = reopen(str(tmp_path))
    wal.close(clean=False)
    assert recovered.entries == [entry(i) for i in range(1, 101)]


def test_close_writes_queued_batches(tmp_path: Path) -> None:
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    writer = WalWriter(wal, _Waiter().notify)
    for i in range(1, 51):
        writer.submit(batch(entry(i), term=1))

    writer.close(clean=True)

    assert writer.persisted == 50
    wal, recovered = reopen(str(tmp_path))
    wal.close(clean=False)
    assert len(recovered.entries) == 50


def test_queued_batches_are_group_committed_in_one_frame(tmp_path: Path) -> None:
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    gate = _GatedWal(wal)
    waiter = _Waiter()
    writer = WalWriter(gate.wal, waiter.notify)

    writer.submit(batch(entry(1), term=1))
    writer.begin()
    gate.wait_busy()
    for i in range(2, 12):
        writer.submit(batch(entry(i)))
        writer.begin()
    gate.open()
    waiter.wait_persisted(writer, 11)
    writer.close(clean=False)

    assert gate.frames == [1, 10]


def test_group_commit_is_limited_in_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 100)
    make(str(tmp_path))
    gate = _GatedWal(reopen(str(tmp_path))[0])
    waiter = _Waiter()
    writer = WalWriter(gate.wal, waiter.notify)
    writer.submit(batch(entry(1, data=b"first"), term=1))
    writer.begin()
    gate.wait_busy()

    sizes = [0, 99, 0, 1, 100, 300, 40, 59, 2, 5]
    for index, size in enumerate(sizes, 2):
        writer.submit(batch(entry(index, data=bytes(size))))
    assert writer.queued_bytes == 5 + sum(sizes)
    writer.begin()
    gate.open()
    waiter.wait_persisted(writer, 1 + len(sizes))
    writer.close(clean=True)

    assert gate.frames == [1, 4, 1, 1, 3, 1]
    assert writer.queued_bytes == 0


class _GatedWal:
    """A log whose first write waits until the test says go."""

    def __init__(self, wal: Wal) -> None:
        self.wal: Wal = wal
        self.frames: list[int] = []
        self._busy = threading.Event()
        self._gate = threading.Event()
        self._write = wal.write
        wal.write = self._gated

    def _gated(self, batches: list[WalBatch]) -> None:
        self._busy.set()
        assert self._gate.wait(timeout=30)
        self.frames.append(len(batches))
        self._write(batches)

    def wait_busy(self) -> None:
        assert self._busy.wait(timeout=30)

    def open(self) -> None:
        self._gate.set()


def test_writer_does_not_notify_without_a_waiter(tmp_path: Path) -> None:
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    gate = _GatedWal(wal)
    waiter = _Waiter()
    writer = WalWriter(gate.wal, waiter.notify)
    writer.wanted = False

    writer.submit(batch(entry(1), term=1))
    writer.begin()
    gate.wait_busy()
    writer.submit(batch(entry(2)))
    writer.submit(batch(entry(3)))
    writer.begin()
    gate.open()
    writer.close(clean=True)

    assert writer.persisted == 3
    assert waiter.count == 0


def test_an_older_directory_that_is_copied_over_the_log_detaches_it(tmp_path: Path) -> None:
    own = tmp_path / "own"
    make(str(own))
    wal, _ = reopen(str(own))
    shutil.copytree(own, tmp_path / "older")
    while not (own / "wal-00000002.seg").exists():
        wal.write([batch(entry(wal.last_index + 1), term=1)])
        wal.sync()
    for file in own.iterdir():
        file.chmod(0o600)
    wal.check_overwritten()
    assert [wal.is_detached] == [False]

    shutil.copytree(tmp_path / "older", own, dirs_exist_ok=True)
    wal.check_overwritten()

    assert wal.is_detached
    wal.close(clean=False)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_touched_file_is_lost_only_if_its_content_has_changed(
    tmp_path: Path, *, is_damaged: bool
) -> None:
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    identity = tmp_path / "identity"
    if is_damaged:
        identity.write_bytes(bytes(identity.stat().st_size))
    for file in tmp_path.iterdir():
        os.utime(file, (1, 1))

    assert wal.lost_files() == ([str(identity)] if is_damaged else [])
    wal.close(clean=False)


def test_space_is_measured_at_once_and_room_after_earlier_work(tmp_path: Path, monkeypatch) -> None:
    make(str(tmp_path))
    wal = reopen(str(tmp_path))[0]
    writer = WalWriter(wal, lambda: None)
    may_continue = threading.Event()
    writer.run(may_continue.wait)
    writer.run(lambda: setattr(writer, "has_room", False))
    monkeypatch.setattr(wal, "free_bytes", lambda: 7)

    has_checked_room = writer.measure()
    writer.begin()
    at_once = (writer.free_bytes, has_checked_room.is_set())
    may_continue.set()

    assert at_once == (7, False)
    assert has_checked_room.wait(30)
    assert writer.has_room
    writer.close(clean=True)
