"""Writing and reading snapshot files."""

from pathlib import Path

import msgspec
import pytest

from raftcache.errors import WrongDirectory
from raftcache.storage.files import OS_FILES
from raftcache.storage.snapshot_file import SnapshotReader, SnapshotWriter, StoredSnapshot
from raftcache.storage.snapshot_format import (
    CHUNK_BYTES,
    SnapshotTime,
    decode_snapshot_header,
    encode_snapshot_header,
)

from .builders import CLUSTER_ID
from .snapshots import SLICES, empty_disk, meta, path_of, shelf_of, slices_of, take


def test_a_snapshot_gives_back_its_slices_in_order(tmp_path: Path) -> None:
    stored = take(OS_FILES, 7, term=3, directory=str(tmp_path))

    reader = SnapshotReader(OS_FILES, stored.path, CLUSTER_ID)

    assert list(reader.slices()) == SLICES
    assert reader.verify() == stored
    assert stored == StoredSnapshot(
        meta(7, 3),
        f"{tmp_path}/snapshot-00000000000000000007-3",
        (tmp_path / "snapshot-00000000000000000007-3").stat().st_size,
        reader.check,
    )
    reader.close()
    assert [path.name for path in tmp_path.iterdir()] == ["snapshot-00000000000000000007-3"]


@pytest.mark.parametrize(
    "size", [1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES, 1_300_000]
)
def test_slice_of_any_size_round_trips_unsplit(size: int) -> None:
    disk = empty_disk()
    slices = [b"before", bytes(range(256)) * (size // 256) + b"x" * (size % 256), b"after"]

    stored = take(disk, 1, slices=slices)

    assert slices_of(disk, stored.path) == slices


def test_empty_snapshot_round_trips() -> None:
    disk = empty_disk()

    assert slices_of(disk, take(disk, 1, slices=[]).path) == []


def test_an_abandoned_snapshot_leaves_nothing() -> None:
    disk = empty_disk()
    writer = SnapshotWriter(disk, "/nodes/n1", CLUSTER_ID, meta(1))
    writer.add(b"half of it")

    writer.abort()

    assert disk.names("/nodes/n1") == []


def test_a_snapshot_of_another_cluster_is_refused_and_left_alone() -> None:
    disk = empty_disk()
    SnapshotWriter(disk, "/nodes/n1", "f" * 32, meta(1)).finish()

    with pytest.raises(WrongDirectory, match=f"belongs to cluster {'f' * 32}, not to {CLUSTER_ID}"):
        shelf_of(disk).find()

    assert disk.names("/nodes/n1") == [path_of(1).rpartition("/")[2]]


def test_a_snapshot_that_is_being_read_may_be_removed() -> None:
    disk = empty_disk()
    for index in (1, 2, 3):
        take(disk, index)
    shelf = shelf_of(disk)
    reader = shelf.open((1, 1))

    assert shelf.retain(2) == 2

    assert list(reader.slices()) == SLICES
    assert shelf.positions() == [(3, 1), (2, 1)]


def test_retention_keeps_the_newest_snapshots_and_returns_the_releasable_index() -> None:
    """With only one snapshot the whole log is kept, in case that snapshot is damaged."""
    disk = empty_disk()
    shelf = shelf_of(disk)
    assert shelf.retain(2) == 0

    released = []
    for index in (10, 20, 30, 40):
        take(disk, index)
        released.append(shelf.retain(2))

    assert released == [0, 10, 20, 30]
    assert shelf.positions() == [(40, 1), (30, 1)]
    assert shelf.retain(1) == 40
    assert shelf.positions() == [(40, 1)]


@pytest.mark.parametrize("taken", [None, SnapshotTime(wall_ms=1_800_000_000_000, cluster_ms=0)])
def test_the_header_keeps_the_time_at_which_the_snapshot_was_taken(taken):
    written = msgspec.structs.replace(meta(1), taken=taken)

    header = encode_snapshot_header(CLUSTER_ID, written)

    assert decode_snapshot_header(header, "file").meta == written
