"""An unfinished last write is discarded, and damage that resembles one is refused."""

from itertools import pairwise, product

import pytest

from raftcache.errors import CorruptRecord
from raftcache.raft.types import Entry
from raftcache.storage.wal_format import SECTOR_BYTES, fill_pattern
from tests.support.disks import ScriptedDisk
from tests.support.effort import thinned

from .builders import (
    DIRECTORY,
    append,
    batch,
    entry,
    frame_offsets,
    recovered_from,
    reopen,
    segment_path,
    unwritten,
    with_segment,
    written_disk,
)

# Frames of one to six sectors; one value contains the fill pattern, which must not be
# taken for a part that the disk left out.
SIZES = [10, 300, 420, 1300, 2500]
ENTRIES = [entry(i, data=bytes([64 + i]) * size) for i, size in enumerate(SIZES, start=1)]
ENTRIES[3] = entry(4, data=(fill_pattern(1) * 3)[:1300])


def disk_and_segment(entries: list[Entry] = ENTRIES) -> tuple[ScriptedDisk, bytes]:
    disk = written_disk([batch(one) for one in entries])
    return disk, disk.content(segment_path())


@pytest.mark.parametrize("back", [1, 2, 3])
def test_a_write_cut_at_any_byte_is_as_if_it_had_not_begun(back: int) -> None:
    disk, full = disk_and_segment(ENTRIES[: len(ENTRIES) + 1 - back])
    *_, start, end = frame_offsets(full)
    before = ENTRIES[: len(ENTRIES) - back]

    for cut in thinned(range(start, end)):
        data = unwritten(full, cut)
        cut_disk = with_segment(disk, data)

        recovered = recovered_from(cut_disk)

        whole = recovered.entries == [*before, ENTRIES[-back]]
        if whole:
            # Only padding and trailer were cut, so the frame is complete.
            assert end - cut < SECTOR_BYTES
        else:
            assert recovered.entries == before
            assert recovered.torn_bytes == -((start - cut) // SECTOR_BYTES) * SECTOR_BYTES
            assert cut_disk.content(segment_path()) == unwritten(full, start)


def test_a_write_of_which_any_sectors_are_missing_is_as_if_it_had_not_begun() -> None:
    disk, full = disk_and_segment()
    *_, start, end = frame_offsets(full)
    sectors = (end - start) // SECTOR_BYTES
    assert sectors == 5, "few enough for all subsets"

    for kept in product([False, True], repeat=sectors):
        data = bytearray(full)
        for number, keep in enumerate(kept):
            if not keep:
                at = start + number * SECTOR_BYTES
                data[at : at + SECTOR_BYTES] = fill_pattern(1)

        recovered = recovered_from(with_segment(disk, bytes(data)))

        assert recovered.entries == (ENTRIES if all(kept) else ENTRIES[:-1])


def test_log_accepts_appends_after_a_torn_tail() -> None:
    disk, full = disk_and_segment()
    *_, start, end = frame_offsets(full)
    torn = with_segment(disk, unwritten(full, end - SECTOR_BYTES))
    wal, recovered = reopen(DIRECTORY, torn)
    assert recovered.torn_bytes > 0

    append(wal, batch(entry(5, term=2), term=2))
    wal.close(clean=False)

    assert recovered_from(torn).entries == [*ENTRIES[:4], entry(5, term=2)]
    assert frame_offsets(torn.content(segment_path()))[-2] == start


@pytest.mark.parametrize(
    "pattern", [0xFF, *(pytest.param(bit, marks=pytest.mark.slow) for bit in (0x01, 0x80))]
)
def test_damage_in_the_last_three_records_is_never_taken_for_a_torn_tail(pattern: int) -> None:
    disk, full = disk_and_segment()
    *_, start, _, _, end = frame_offsets(full)
    refused = 0

    offsets = thinned(range(start, end))
    for offset in offsets:
        data = bytearray(full)
        data[offset] ^= pattern
        try:
            recovered = recovered_from(with_segment(disk, bytes(data)))
        except CorruptRecord as error:
            refused += 1
            place = (error.path, start <= error.offset <= offset)
        else:
            assert recovered.entries == ENTRIES
            continue

        assert place == (segment_path(), True)

    assert refused > len(offsets) * 0.8, "most bytes matter"


def test_every_changed_byte_in_a_segment_header_is_detected() -> None:
    disk, full = disk_and_segment()

    for offset in range(SECTOR_BYTES):
        data = bytearray(full)
        data[offset] ^= 0x10

        with pytest.raises(CorruptRecord):
            recovered_from(with_segment(disk, bytes(data)))


def test_a_lost_frame_with_others_behind_it_is_refused() -> None:
    disk, full = disk_and_segment()
    offsets = frame_offsets(full)

    for start, end in pairwise(offsets[:-1]):
        for length in (SECTOR_BYTES, end - start):
            data = unwritten(full, start, start + length)

            with pytest.raises(CorruptRecord):
                recovered_from(with_segment(disk, data))


def test_a_torn_frame_with_anything_behind_it_is_refused() -> None:
    disk, full = disk_and_segment()
    *_, start, end = frame_offsets(full)
    data = bytearray(full)
    data[start + SECTOR_BYTES : start + 2 * SECTOR_BYTES] = fill_pattern(1)
    data[end + 700] = 1

    with pytest.raises(CorruptRecord, match="other frames follow"):
        recovered_from(with_segment(disk, bytes(data)))
