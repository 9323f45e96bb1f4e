"""Large files are synced in portions, because one long sync would delay that of the log."""

from collections.abc import Callable

import pytest

from raftcache.storage import snapshot_export as export_module
from raftcache.storage import snapshot_file, wal_format
from raftcache.storage.snapshot_export import export
from raftcache.storage.snapshot_file import SnapshotReader
from raftcache.storage.wal_format import NextSegment
from tests.support.disks import ScriptedDisk

from .builders import CLUSTER_ID, DIRECTORY
from .snapshots import empty_disk, receiver_of, slices_of, take

PORTION = 4096
SLICES = [bytes([number]) * (number * 97 % 2_000 + 1) for number in range(200)]
"""Some fifty portions, whose ends fall anywhere."""


@pytest.fixture(autouse=True)
def _small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (export_module, snapshot_file):
        monkeypatch.setattr(module, "SYNC_BYTES", PORTION)
    monkeypatch.setattr(snapshot_file, "BLOCK_BYTES", 1_000)
    monkeypatch.setattr(wal_format, "_SLICE_BYTES", PORTION)


def check_portions(disk: ScriptedDisk, work: Callable[[], object], *, slack: int = 0) -> None:
    """Check how much is written between two syncs, all along a piece of work."""
    unsynced, portions = 0, []
    write = disk.write

    def count(handle: int, data: bytes, offset: int) -> None:
        nonlocal unsynced
        write(handle, data, offset)
        unsynced += len(data)

    def look(call: str, _path: str) -> None:
        nonlocal unsynced
        if call == "sync":
            portions.append(unsynced)
            unsynced = 0

    disk.write = count
    disk.before_change = look
    work()
    disk.before_change = None
    del disk.write

    assert unsynced == 0
    assert len(portions) > 10
    assert max(portions) <= PORTION + slack
    assert min(portions[:-1]) >= PORTION, "more syncs than needed take longer"


def test_taken_snapshot_is_synced_in_portions() -> None:
    disk = empty_disk()

    check_portions(disk, lambda: take(disk, 1, slices=SLICES), slack=1_000 + 2_000)

    assert slices_of(disk, f"{DIRECTORY}/{disk.names(DIRECTORY)[0]}") == SLICES


def test_received_snapshot_is_synced_in_portions() -> None:
    sent, disk = empty_disk(), empty_disk()
    stored = take(sent, 1, slices=SLICES)
    data = sent.content(stored.path)
    receiver = receiver_of(disk, stored)

    def receive() -> None:
        for offset in range(0, len(data), 700):
            receiver.write(offset, data[offset : offset + 700])
        receiver.verify()

    check_portions(disk, receive, slack=700)

    assert disk.content(receiver.publish().path) == data


def test_exported_snapshot_is_synced_in_portions() -> None:
    disk = empty_disk()
    stored = take(disk, 1, slices=SLICES)
    reader = SnapshotReader(disk, stored.path, CLUSTER_ID)

    check_portions(disk, lambda: export(reader, f"{DIRECTORY}/saved", disk))

    assert disk.content(f"{DIRECTORY}/saved") == disk.content(stored.path)


def test_next_log_segment_is_preallocated_in_portions() -> None:
    disk = empty_disk()
    size = 30 * PORTION + 512
    made = NextSegment(disk, DIRECTORY, segment=2, size=size)

    def fill() -> None:
        for target in range(1, size + PORTION, 1_000):
            made.fill(target)

    check_portions(disk, fill)

    assert disk.calls["write"] == 31
    content = disk.content(f"{DIRECTORY}/{wal_format.NEXT_NAME}")
    assert content == wal_format.fill_pattern(2) * (size // 512)
