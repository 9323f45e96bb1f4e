"""The syncs for which a write, a vote or a start waits do not depend on any size."""

import errno
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from raftcache.settings import KIB, MIB
from raftcache.storage.files import OsFiles
from raftcache.storage.wal import Wal, WalBatch

from .builders import append, batch, entry, make, reopen

SEGMENTS = [64 * KIB, MIB, 16 * MIB]
VALUES = [[1], [300 * KIB], [4 * MIB], [3 * MIB] * 3, [32 * MIB]]
"""The sizes of the entries of one batch."""
ROLL_SYNCS = 4
"""The old segment, the new segment, the directory and the seal."""

each_segment = pytest.mark.parametrize("segment", SEGMENTS)
each_batch = pytest.mark.parametrize("sizes", VALUES, ids=str)


class CountingFiles(OsFiles):
    """Real files, whose syncs are only counted."""

    syncs = 0
    written_bytes = 0
    is_full = False

    def sync(self, handle: int) -> None:  # noqa: ARG002
        self.syncs += 1

    def sync_directory(self, path: str) -> None:  # noqa: ARG002
        self.syncs += 1

    def write(self, handle: int, data: bytes, offset: int) -> None:
        self.written_bytes += len(data)
        super().write(handle, data, offset)

    def allocate(self, handle: int, size: int) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        super().allocate(handle, size)


class Node:
    """A directory with an open log."""

    def __init__(self, folder: Path, segment: int) -> None:
        self.files = CountingFiles()
        self._folder, self._segment = str(folder), segment
        make(self._folder, self.files, segment_bytes=segment)
        self.wal = self._open()

    def syncs_of(self, step: Callable[[], object]) -> int:
        before = self.files.syncs
        step()
        return self.files.syncs - before

    def entries(self, sizes: list[int]) -> WalBatch:
        numbered = enumerate(sizes, self.wal.last_index + 1)
        return batch(*(entry(index, data=bytes(size)) for index, size in numbered), term=1)

    def restart(self, *, clean: bool) -> None:
        self.wal.close(clean=clean)
        self.wal = self._open()

    def remove(self) -> None:
        self.wal.close(clean=False)
        shutil.rmtree(self._folder)

    def _open(self) -> Wal:
        return reopen(self._folder, self.files, segment_bytes=self._segment)[0]


@pytest.fixture
def start(tmp_path_factory):
    nodes = []

    def started(segment: int) -> Node:
        nodes.append(Node(tmp_path_factory.mktemp("node"), segment))
        return nodes[-1]

    yield started
    for node in nodes:
        node.remove()


def test_a_first_start_takes_the_same_syncs_with_every_segment(start) -> None:
    assert len({start(segment).files.syncs for segment in [*SEGMENTS, 64 * MIB]}) == 1


@each_segment
@each_batch
def test_a_write_and_the_vote_behind_it_take_a_fixed_number_of_syncs(start, segment, sizes) -> None:
    node = start(segment)

    def check_append(one: WalBatch) -> None:
        assert node.syncs_of(lambda: append(node.wal, one)) in (1, 1 + ROLL_SYNCS)
        assert node.syncs_of(node.wal.prepare) <= 1

    for _ in range(2):
        check_append(node.entries(sizes))
    check_append(batch(term=2, vote="n2#1"))


@each_segment
@each_batch
@pytest.mark.parametrize("clean", [True, False])
def test_a_restart_takes_a_fixed_number_of_syncs(start, segment, sizes, clean) -> None:
    """The seal of the previous segment, the open segment, the directory and the next segment."""
    node = start(segment)
    append(node.wal, node.entries(sizes))

    assert node.syncs_of(lambda: node.restart(clean=clean)) <= 4


@each_segment
def test_a_log_that_is_written_anew_behind_a_snapshot_takes_fixed_syncs(start, segment) -> None:
    node = start(segment)
    large = batch(entry(8, data=bytes(4 * MIB)), term=1)

    assert node.syncs_of(lambda: node.wal.rewrite(large.hard_state, (7, 1), large.entries)) == 3


def test_a_disk_that_has_space_again_prepares_its_segment_with_one_sync(start) -> None:
    node = start(16 * MIB)
    node.files.is_full = True
    append(node.wal, node.entries([9 * MIB]))
    node.restart(clean=True)
    assert not node.wal.has_room
    node.files.is_full = False

    assert node.syncs_of(node.wal.prepare) == 1
    assert node.wal.has_room


def test_small_writes_never_wait_for_more_than_a_slice_of_the_next_segment(start) -> None:
    node = start(2 * MIB)
    steps = []
    for _ in range(600):
        before = node.files.written_bytes
        append(node.wal, node.entries([8_000]))
        node.wal.prepare()
        steps.append(node.files.written_bytes - before)

    assert max(steps) < (256 + 10) * KIB
    assert sum(steps) < 600 * 8 * KIB + 3 * 2 * MIB, "each segment is filled once"
