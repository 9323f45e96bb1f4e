"""Damaged snapshots are detected and set aside, and an older one is used."""

import errno
import re
import struct
from zlib import crc32

import pytest

from raftcache.errors import CorruptRecord, DiskFailed, StorageError, WrongDirectory
from raftcache.raft.configuration import bootstrap_configuration, encode_configuration
from raftcache.raft.types import Entry, EntryKind
from raftcache.storage.restore import load_machine
from raftcache.storage.snapshot_file import snapshot_name
from raftcache.storage.snapshot_format import CHUNK_BYTES, SnapshotMeta, encode_snapshot_header
from tests.support.disks import DAMAGE, ScriptedDisk

from .builders import (
    CLUSTER_ID,
    DIRECTORY,
    append,
    batch,
    copy_of,
    entry,
    make,
    member,
    recovered_from,
    release_all,
    reopen,
)
from .snapshots import CONFIGURATION, empty_disk, meta, path_of, shelf_of, slices_of, take

SMALL = [b"first slice", b"2", b"\0" * 40]
ENTRIES = [entry(i, data=bytes([i]) * 300) for i in range(1, 41)]


def small_file() -> bytes:
    disk = empty_disk()
    return disk.content(take(disk, 7, slices=SMALL).path)


def refused(data: bytes) -> bool:
    """Tell whether a snapshot file with these bytes is refused as damaged."""
    disk = empty_disk()
    disk.put(path_of(7), data)
    try:
        slices_of(disk, path_of(7))
    except CorruptRecord as error:
        return error.path == path_of(7) and 0 <= error.offset <= len(data)
    return False


@pytest.mark.parametrize("pattern", [0xFF, *(1 << bit for bit in range(8))])
def test_every_changed_byte_is_detected(pattern: int) -> None:
    data = small_file()
    assert not refused(data), "the control: unchanged, it is read"

    for offset in range(len(data)):
        changed = bytearray(data)
        changed[offset] ^= pattern

        assert refused(bytes(changed)), offset


def test_every_missing_or_added_byte_is_detected() -> None:
    data = small_file()

    for length in range(len(data)):
        assert refused(data[:length]), length
        assert refused(data[:length] + bytes(len(data) - length)) or not any(data[length:]), length
    assert refused(data + b"\0")
    assert refused(data + data)


def test_misplaced_or_foreign_chunk_is_refused() -> None:
    disk = empty_disk()
    same = [b"a" * CHUNK_BYTES, b"b" * CHUNK_BYTES, b"b" * CHUNK_BYTES]
    mine = disk.content(take(disk, 7, slices=same).path)
    theirs = disk.content(take(disk, 8, slices=same).path)
    size = CHUNK_BYTES + 8
    end = len(mine) - 20
    one, two, three = (slice(end - n * size, end - (n - 1) * size) for n in (3, 2, 1))
    assert mine[two][8:] == mine[three][8:], "equal payloads"

    def with_chunks(*chunks: bytes) -> bytes:
        return mine[: one.start] + b"".join(chunks) + mine[end:]

    assert not refused(with_chunks(mine[one], mine[two], mine[three]))
    for chunks in [
        (theirs[one], mine[two], mine[three]),
        (mine[one], mine[three], mine[two]),
        (mine[one], mine[two], mine[two]),
        (mine[one], mine[two]),
        (mine[one], mine[two], mine[three], mine[three]),
        (mine[two], mine[one], mine[three]),
    ]:
        assert refused(with_chunks(*chunks))


@pytest.mark.parametrize("length", [CHUNK_BYTES + 1, 2**31 - 1, 2**31, 2**32 - 1])
def test_an_absurd_length_reserves_no_memory(length: int) -> None:
    data = bytearray(small_file())
    header_bytes = len(encode_snapshot_header(CLUSTER_ID, meta(7)))
    for offset in (header_bytes, 36):
        changed = data.copy()
        struct.pack_into("<I", changed, offset, length)

        assert refused(bytes(changed))


@pytest.mark.parametrize("encoded", [b"\xc1", b"\x90", b"\x94\x07\x01\x90\x07"])
def test_invalid_header_with_a_valid_checksum_is_refused(encoded: bytes) -> None:
    good = small_file()
    fields = good[:36] + struct.pack("<I", len(encoded)) + encoded
    disk = empty_disk()
    disk.put(path_of(7), fields + struct.pack("<I", crc32(fields)) + good[-20:])

    with pytest.raises(CorruptRecord, match="its header can't be read"):
        slices_of(disk, path_of(7))


@pytest.mark.parametrize("position", [(0, 1), (1, 0), (-5, 1), (2**63, 1)])
def test_out_of_range_snapshot_position_is_refused(position: tuple[int, int]) -> None:
    header = encode_snapshot_header(CLUSTER_ID, SnapshotMeta(*position, CONFIGURATION, 1))
    disk = empty_disk()
    disk.put(path_of(7), header + small_file()[-20:])

    with pytest.raises(CorruptRecord, match="out of range"):
        slices_of(disk, path_of(7))


def node_with_two_snapshots() -> ScriptedDisk:
    """Return a node's disk with snapshots of 20 and 30, a log from 20 on, and 40 entries."""
    disk = ScriptedDisk()
    make(DIRECTORY, disk, segment_bytes=4096)
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=4096)
    shelf = shelf_of(disk)
    for one in ENTRIES:
        append(wal, batch(one, term=1))
        if one.index in (10, 20, 30):
            take(disk, one.index)
            release_all(wal, shelf.retain(2))
    wal.close(clean=True)
    assert shelf.positions() == [(30, 1), (20, 1)]
    assert "wal-00000001.seg" not in disk.names(DIRECTORY)
    return disk


def flipped(disk: ScriptedDisk, path: str, *, at: float = 0.5) -> ScriptedDisk:
    data = disk.content(path)
    damaged = copy_of(disk)
    offset = int(at * len(data))
    damaged.overwrite(path, offset, bytes([data[offset] ^ 0x10]))
    return damaged


@pytest.mark.parametrize("at", [0.0, 0.001, 0.01, 0.3, 0.9, 0.999])
def test_damaged_newest_snapshot_falls_back_to_the_older_one(at: float) -> None:
    disk = flipped(node_with_two_snapshots(), path_of(30), at=at)
    bad = disk.content(path_of(30))

    recovered = recovered_from(disk)

    assert recovered.base == (20, 1)
    assert recovered.snapshot.path == path_of(20)
    assert recovered.entries == ENTRIES[20:]
    kept = f"{DIRECTORY}/damaged-{snapshot_name(30, 1)}"
    assert disk.content(kept) == bad
    first, second = recovered.notes
    assert first.startswith(f"{path_of(30)} is damaged at byte ")
    assert second == f"kept as {kept}"
    assert recovered_from(disk).notes == [], "told once"


def test_without_damage_the_newest_snapshot_counts() -> None:
    """The control for the test above."""
    recovered = recovered_from(node_with_two_snapshots())

    assert recovered.base == (30, 1)
    assert recovered.snapshot.meta == meta(30)
    assert recovered.entries == ENTRIES[30:]


def test_damaged_first_snapshot_falls_back_to_the_whole_log() -> None:
    disk = ScriptedDisk()
    make(DIRECTORY, disk, segment_bytes=4096)
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=4096)
    append(wal, batch(*ENTRIES[:20], term=1))
    take(disk, 10)
    release_all(wal, shelf_of(disk).retain(2))
    wal.close(clean=True)

    recovered = recovered_from(flipped(disk, path_of(10)))

    assert (recovered.base, recovered.snapshot) == ((0, 0), None)
    assert recovered.entries == ENTRIES[:20]


@pytest.mark.parametrize("what", ["damaged", "missing"])
def test_a_node_without_any_sound_snapshot_never_votes(what: str) -> None:
    disk = node_with_two_snapshots()
    if what == "damaged":
        disk = flipped(flipped(disk, path_of(30)), path_of(20))
    else:
        disk.remove(path_of(30))
        disk.remove(path_of(20))
    before = {name: disk.content(f"{DIRECTORY}/{name}") for name in disk.names(DIRECTORY)}

    with pytest.raises(StorageError) as caught:
        recovered_from(disk)

    says = f"{path_of(30)} is damaged" if what == "damaged" else "lacks a snapshot of entry"
    assert says in str(caught.value)
    way_out = "bin/cluster up --wipe" if what == "damaged" else "bin/cluster replace"
    assert way_out in str(caught.value)
    after = {name: disk.content(f"{DIRECTORY}/{name}") for name in disk.names(DIRECTORY)}
    assert {**before, "lock": b""} == {**after, "lock": b""}


def test_a_node_without_any_sound_snapshot_may_ask_another_node_for_one() -> None:
    sound = node_with_two_snapshots()
    disk = flipped(flipped(sound, path_of(30)), path_of(20))

    wal, recovered = reopen(DIRECTORY, disk, segment_bytes=4096, may_lack_snapshot=True)

    assert recovered.lacks_snapshot
    assert recovered.snapshot is None
    assert recovered.base[0] <= 20
    assert recovered.entries == ENTRIES[recovered.base[0] :]
    assert recovered.hard_state == recovered_from(sound).hard_state
    wal.close(clean=True)
    with pytest.raises(WrongDirectory, match="lacks a snapshot of entry"):
        recovered_from(disk)
    take(disk, 35)
    assert recovered_from(disk).entries == ENTRIES[35:]


@pytest.mark.parametrize(
    ("changes", "others"),
    [
        ([("n1", "n2")], True),
        ([("n1",)], False),
        ([("n1", "n2"), ("n1",)], False),
        ([("n1",), ("n2", "n3")], True),
    ],
)
def test_lost_snapshot_is_tolerated_only_if_the_newest_configuration_has_peers(
    changes: list[tuple[str, ...]],
    others: bool,  # noqa: FBT001 - a table's column
) -> None:
    disk = node_with_two_snapshots()
    wal, _ = reopen(DIRECTORY, disk, segment_bytes=4096)
    for index, names in enumerate(changes, len(ENTRIES) + 1):
        present = bootstrap_configuration(tuple(member(name) for name in names))
        data = encode_configuration(present)
        append(wal, batch(Entry(index, 1, EntryKind.CONFIGURATION, data)))
    wal.close(clean=True)
    disk = flipped(flipped(disk, path_of(30)), path_of(20))

    if others:
        wal, recovered = reopen(DIRECTORY, disk, segment_bytes=4096, may_lack_snapshot=True)
        assert recovered.lacks_snapshot
        wal.close(clean=True)
    else:
        with pytest.raises(CorruptRecord, match="no other node that could send one"):
            reopen(DIRECTORY, disk, segment_bytes=4096, may_lack_snapshot=True)


def test_healthy_node_does_not_report_a_missing_snapshot() -> None:
    _, recovered = reopen(DIRECTORY, node_with_two_snapshots(), may_lack_snapshot=True)

    assert not recovered.lacks_snapshot
    assert recovered.base == (30, 1)


def test_an_old_snapshot_does_not_stand_in_where_the_log_is_gone() -> None:
    disk = node_with_two_snapshots()
    for position in ((30, 1), (20, 1)):
        disk.remove(path_of(*position))
    take(disk, 5)

    with pytest.raises(WrongDirectory, match="lacks a snapshot of entry"):
        recovered_from(disk)


def test_a_sector_that_can_not_be_read_is_damage_too() -> None:
    sound = node_with_two_snapshots()
    bases = []

    for after in range(30):
        disk = copy_of(sound)
        disk.fail("read", errno.EIO, after=after)
        try:
            bases.append(recovered_from(disk).base)
        except DiskFailed:
            continue
        aside = f"damaged-{snapshot_name(30, 1)}" in disk.names(DIRECTORY)
        assert aside == (bases[-1] == (20, 1))

    assert set(bases) == {(20, 1), (30, 1)}


def test_a_snapshot_under_the_name_of_another_is_set_aside() -> None:
    disk = node_with_two_snapshots()
    disk.put(path_of(35), disk.content(path_of(30)))

    recovered = recovered_from(disk)

    assert recovered.base == (30, 1)
    assert recovered.entries == ENTRIES[30:]
    assert "has a wrong name" in recovered.notes[0]


def test_renaming_a_damaged_snapshot_overwrites_no_file() -> None:
    disk = empty_disk()
    shelf = shelf_of(disk)

    kept = [shelf.rename_damaged(take(disk, 7, slices=[bytes([n])]).path) for n in (1, 2, 3)]

    assert kept == [f"{DIRECTORY}/damaged-{snapshot_name(7, 1)}{end}" for end in ("", ".2", ".3")]
    assert shelf.positions() == []


def test_a_snapshot_of_a_newer_format_is_refused_and_not_set_aside() -> None:
    """An older release must not mistake a newer format for damage."""
    disk = node_with_two_snapshots()
    data = bytearray(disk.content(path_of(30)))
    length = struct.unpack_from("<I", data, 36)[0]
    struct.pack_into("<I", data, 8, 3)
    struct.pack_into("<I", data, 40 + length, crc32(data[: 40 + length]))
    disk.put(path_of(30), bytes(data))

    with pytest.raises(WrongDirectory, match="has format 3, and this program reads format 2"):
        recovered_from(disk)

    assert snapshot_name(30, 1) in disk.names(DIRECTORY)


def test_unfinished_snapshot_files_are_removed_at_startup() -> None:
    disk = node_with_two_snapshots()
    for name in ("snapshot-next.tmp", f"incoming-{snapshot_name(50, 2)}"):
        disk.put(f"{DIRECTORY}/{name}", b"half")

    recovered = recovered_from(disk)

    assert recovered.base == (30, 1)
    assert not [name for name in disk.names(DIRECTORY) if name.endswith((".tmp", "-2"))]


@pytest.mark.parametrize("damage", DAMAGE)
def test_the_error_names_the_damaged_file_and_no_other(damage: str) -> None:
    sound = node_with_two_snapshots()
    sound.remove(path_of(30))  # Now every file is needed.
    names = set(sound.names(DIRECTORY)) - {"lock", "wal-next.tmp"}
    assert len(names) >= 5

    for name in names:
        disk = copy_of(sound)
        DAMAGE[damage](disk, f"{DIRECTORY}/{name}")

        with pytest.raises(StorageError) as caught:
            recovered_from(disk)

        is_unknown = damage == "delete" and name.startswith("snapshot")
        expected = "snapshot-*" if is_unknown else name
        assert expected in str(caught.value)
        assert set(re.findall(r"wal-\d+\.seg|snapshot-\d+-\d+", str(caught.value))) <= {name}


def test_the_error_for_a_deleted_log_names_no_segment_that_was_freed() -> None:
    disk = node_with_two_snapshots()
    for name in disk.names(DIRECTORY):
        if name.startswith("wal-"):
            disk.remove(f"{DIRECTORY}/{name}")

    with pytest.raises(WrongDirectory, match="lacks all log files"):
        recovered_from(disk)


def test_the_error_for_wrong_contents_with_right_checksums_names_the_file() -> None:
    disk = empty_disk()
    take(disk, 7, slices=SMALL)

    with pytest.raises(CorruptRecord, match=f"^{path_of(7)} is damaged: "):
        load_machine(shelf_of(disk).open((7, 1)), lambda _: None)
