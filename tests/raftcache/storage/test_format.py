"""The disk format: old files stay readable, and the documentation matches.

A change that makes these tests fail needs a new format version with its own golden files.
"""

import json
import re
import struct
from pathlib import Path
from zlib import crc32

import pytest

from raftcache.errors import WrongDirectory
from raftcache.raft.types import Entry, EntryKind, HardState
from raftcache.storage.wal import Wal, WalBatch
from raftcache.storage.wal_format import FORMAT, decode_segment_header, fill_pattern
from tests.support.disks import ScriptedDisk
from tests.support.paths import ROOT

from .builders import (
    DIRECTORY,
    append,
    batch,
    entry,
    make,
    recovered_from,
    reopen,
    segment_path,
    written_disk,
)
from .power_cuts import cut_at_every_step
from .snapshots import meta, slices_of, take

GOLDEN = Path(__file__).parent / "golden"
CURRENT = GOLDEN / "format_4"
PAGE = ROOT / "docs" / "internals" / "storage-format.md"
SEGMENT_BYTES = 4096

ENTRIES = [
    Entry(1, 1, EntryKind.NOOP),
    Entry(2, 1, EntryKind.COMMANDS, b"set greeting hello"),
    Entry(3, 2, EntryKind.NOOP),
    Entry(4, 2, EntryKind.COMMANDS, fill_pattern(1) + bytes(88)),
    Entry(5, 2, EntryKind.COMMANDS, b"x" * 900),
]


SLICES = [b"one", bytes(700), b"three"]
RESTARTED = [Entry(10, 3, EntryKind.COMMANDS, b"set greeting bye")]


def write_example(wal: Wal) -> None:
    """Write what the golden files hold: a vote, a replaced entry, a masked frame, a roll."""
    append(wal, WalBatch(HardState(1, "n1#1"), ENTRIES[:2]))
    append(wal, WalBatch(None, [entry(3, term=1)]))
    append(wal, WalBatch(HardState(2, "n2#1"), ENTRIES[2:3]), WalBatch(None, ENTRIES[3:4]))
    append(wal, WalBatch(None, ENTRIES[4:]))


def example() -> ScriptedDisk:
    """Write a snapshot, and a log that restarts behind it."""
    disk = ScriptedDisk()
    make(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
    write_example(wal)
    take(disk, 9, term=3, slices=SLICES)
    append(wal, WalBatch(HardState(3), RESTARTED, (9, 3)))
    wal.close(clean=True)
    return disk


def golden(version: int) -> ScriptedDisk:
    disk = ScriptedDisk()
    for path in (GOLDEN / f"format_{version}").iterdir():
        disk.put(f"{DIRECTORY}/{path.name}", path.read_bytes())
    return disk


def test_files_of_format_1_are_refused_by_name() -> None:
    disk = golden(2)
    sector = bytearray(disk.content(segment_path())[:508])
    struct.pack_into("<I", sector, 8, 1)
    disk.overwrite(segment_path(), 0, bytes(sector) + crc32(sector).to_bytes(4, "little"))

    with pytest.raises(WrongDirectory, match="has format 1, and this program reads format 3"):
        recovered_from(disk)


@pytest.mark.parametrize("version", [2, 3, 4])
def test_files_with_a_snapshot_are_read(version: int) -> None:
    """Example 3 has a newer snapshot header than example 2, and example 4 newer segments."""
    disk = golden(version)

    recovered = recovered_from(disk)

    assert recovered.entries == RESTARTED
    assert recovered.hard_state == HardState(3)
    assert recovered.base == (9, 3)
    assert recovered.snapshot.meta == meta(9, 3)
    assert slices_of(disk, recovered.snapshot.path) == SLICES
    assert recovered.notes == []


@pytest.mark.parametrize("version", [2, 3])
def test_a_zero_filled_log_continues_in_a_new_segment_despite_power_cuts(version: int) -> None:
    def write(disk):
        wal, _ = reopen(DIRECTORY, disk, segment_bytes=SEGMENT_BYTES)
        append(wal, batch(entry(11, term=3)))

    for disk in cut_at_every_step(write, new_disk=lambda: golden(version)):
        disk.interrupt_at = None
        assert recovered_from(disk).entries in (RESTARTED, [*RESTARTED, entry(11, term=3)])

    assert recovered_from(disk).entries[-1].index == 11
    assert decode_segment_header(disk.content(segment_path(3)), "").format == FORMAT


def test_a_zero_filled_segment_is_continued_on_a_full_disk() -> None:
    disk = golden(3)
    disk.capacity_bytes = disk.used_bytes + 1024
    wal, _ = reopen(DIRECTORY, disk)

    append(wal, batch(term=4, vote="n2#1"))
    wal.close(clean=False)

    assert recovered_from(disk).hard_state == HardState(4, "n2#1")


def test_an_interrupted_write_in_a_zero_filled_segment_is_cleared() -> None:
    disk = golden(3)
    before = disk.content(segment_path(2))
    disk.overwrite(segment_path(2), SEGMENT_BYTES - 512, b"x" * 512)

    assert recovered_from(disk).entries == RESTARTED
    assert disk.content(segment_path(2)) == before


def test_files_of_the_current_format_are_written_to_the_byte() -> None:
    written, kept = example(), golden(4)
    names = [name for name in written.names(DIRECTORY) if name != "lock"]
    assert names == kept.names(DIRECTORY)
    assert names == [
        "identity",
        "snapshot-00000000000000000009-3",
        "wal-00000001.seg",
        "wal-00000002.seg",
    ]

    for name in names:
        path = f"{DIRECTORY}/{name}"
        assert written.content(path) == kept.content(path), name


def test_a_newer_format_is_refused_by_name() -> None:
    disk = written_disk([batch(entry(1), term=1)])
    sector = bytearray(disk.content(segment_path())[:508])
    struct.pack_into("<I", sector, 8, 4)
    disk.overwrite(segment_path(), 0, bytes(sector) + crc32(sector).to_bytes(4, "little"))

    with pytest.raises(WrongDirectory, match="has format 4, and this program reads format 3"):
        recovered_from(disk)


def test_a_newer_identity_is_refused_by_name() -> None:
    disk = written_disk([])
    path = f"{DIRECTORY}/identity"
    newer = disk.content(path).replace(b'"format": 2,', b'"format": 3, "colour": "red",')
    disk.put(path, newer)

    with pytest.raises(WrongDirectory, match="has format 3, and this program reads format 2"):
        recovered_from(disk)


@pytest.mark.completeness
def test_the_page_has_every_field_of_the_identity() -> None:
    section = PAGE.read_text(encoding="utf-8").partition("## Identity")[2].partition("\n## ")[0]
    fields = json.loads((CURRENT / "identity").read_text(encoding="utf-8"))["identity"]

    assert [name for name in fields if f"`{name}`" not in section] == []


def test_the_page_has_every_kind_of_slice() -> None:
    table = PAGE.read_text(encoding="utf-8").partition("| kind | slice |")[2].partition("\n\n")[0]
    cells = re.findall(r"^\| ([\d, ]+) \|", table, re.MULTILINE)
    source = (ROOT / "raftcache/store/snapshots/format.py").read_text(encoding="utf-8")

    assert set(", ".join(cells).split(", ")) == set(re.findall(r"\btag=(\d+)", source))
