"""After any damage to its files, a node has all acknowledged writes, or refuses to start."""

from itertools import combinations

import pytest

from raftcache.errors import CorruptRecord, StorageError, WrongDirectory
from raftcache.raft.types import HardState
from raftcache.storage.wal_format import SECTOR_BYTES, fill_pattern
from tests.support.disks import ScriptedDisk

from .builders import (
    DIRECTORY,
    append,
    batch,
    copy_of,
    entry,
    frame_offsets,
    make,
    release_all,
    reopen,
    segment_path,
    sized,
    with_segment,
)
from .power_cuts import cut_at_every_step
from .snapshots import take

SEGMENT_BYTES = 4096
ENTRIES = [sized(index) for index in range(1, 7)]
LAST_WRITES = {
    "vote": batch(term=2, vote="n2#1"),
    "small entry": batch(entry(7)),
    "zeros": batch(entry(7, data=bytes(1300))),
    "first frame of a segment": batch(entry(7, data=b"x" * 2400)),
}


def log_with(last_write, *, clean=False):
    disk = ScriptedDisk()
    make(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
    for one in ENTRIES:
        append(wal, batch(one, term=1))
    append(wal, last_write)
    wal.close(clean=clean)
    return disk


def start(disk):
    wal, recovered = reopen(DIRECTORY, disk, may_lack_snapshot=True)
    wal.close(clean=False)
    return recovered


def stored_files(disk):
    return [name for name in disk.names(DIRECTORY) if name != "lock"]


def flipped(data):
    for offset in range(0, len(data), 61):
        yield data[:offset] + bytes([data[offset] ^ 1 << offset % 8]) + data[offset + 1 :]


def zeroed(data):
    for begin, end in combinations([*range(0, len(data), SECTOR_BYTES), len(data)], 2):
        yield data[:begin] + bytes(end - begin) + data[end:]


def truncated(data):
    for size in range(0, len(data), SECTOR_BYTES // 2):
        yield data[:size]


@pytest.mark.parametrize("clean", [False, True], ids=["killed", "stopped"])
@pytest.mark.parametrize("last_write", LAST_WRITES.values(), ids=LAST_WRITES)
@pytest.mark.parametrize("damage", [flipped, zeroed, truncated])
def test_a_damaged_file_is_named_or_nothing_is_lost(damage, last_write, clean):
    disk = log_with(last_write, clean=clean)

    for name in stored_files(disk):
        path = f"{DIRECTORY}/{name}"
        named = set()
        for content in damage(disk.content(path)):
            try:
                recovered = start(copy_of(disk, **{name: content}))
            except CorruptRecord as error:
                named.add(error.path)
            else:
                assert recovered.entries == ENTRIES + last_write.entries
                assert recovered.hard_state == (last_write.hard_state or HardState(1))
        assert named == {path}


@pytest.mark.parametrize("last_write", LAST_WRITES.values(), ids=LAST_WRITES)
def test_a_node_without_any_of_its_files_does_not_start(last_write):
    disk = log_with(last_write)
    names = stored_files(disk)

    for count in range(1, len(names) + 1):
        for deleted in combinations(names, count):
            incomplete = copy_of(disk)
            for name in deleted:
                incomplete.remove(f"{DIRECTORY}/{name}")

            with pytest.raises(StorageError, match="|".join(deleted)):
                start(incomplete)


def test_the_fill_pattern_of_another_segment_does_not_end_the_log():
    disk = log_with(LAST_WRITES["vote"])
    data = disk.content(segment_path(3))
    *_, begin, end = frame_offsets(data)

    with pytest.raises(CorruptRecord):
        start(with_segment(disk, data[:begin] + fill_pattern(2) + data[end:], segment=3))


def free_first_segment(disk):
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
    release_all(wal, 2)
    return wal


def test_lost_snapshots_are_not_taken_for_a_lost_segment_after_a_power_cut():
    for disk in cut_at_every_step(
        free_first_segment, new_disk=lambda: log_with(LAST_WRITES["vote"])
    ):
        disk.interrupt_at = None
        is_freed = "wal-00000001.seg" not in disk.names(DIRECTORY)

        assert start(disk).lacks_snapshot == is_freed


def test_a_segment_is_freed_even_if_the_disk_and_the_last_segment_are_full():
    disk = log_with(batch(entry(7, data=b"x" * 1900)))
    assert frame_offsets(disk.content(segment_path(3)))[-1] == SEGMENT_BYTES - SECTOR_BYTES
    disk.capacity_bytes = disk.used_bytes + SECTOR_BYTES

    wal = free_first_segment(disk)
    append(wal, batch(entry(8)))
    wal.close(clean=False)

    assert start(disk).lacks_snapshot


def test_a_lost_segment_after_a_snapshot_is_not_taken_for_a_lost_snapshot():
    """The node would acknowledge the segment's entries to any leader, as if they were committed."""
    disk = log_with(LAST_WRITES["vote"])
    take(disk, 2)
    free_first_segment(disk).close(clean=True)
    disk.remove(segment_path(2))

    with pytest.raises(WrongDirectory, match=r"lacks wal-00000002\.seg:"):
        start(disk)
