"""A recovered log leaves its commands on disk, and reads them when they are needed."""

import os
import shutil
from random import Random

import msgspec
import pytest

from raftcache.errors import DiskFailed
from raftcache.raft.log import Log, data_bytes_of
from raftcache.raft.types import Entry, EntryKind
from raftcache.storage import unloaded_entries
from raftcache.storage.files import OS_FILES
from raftcache.storage.unloaded_entries import unload_entries
from raftcache.storage.wal_format import SECTOR_BYTES, fill_pattern, segment_name
from tests.support.effort import scaled

from .builders import append, batch, entry, make, reopen, sized


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr(unloaded_entries, "LOADED_BYTES", 0)
    monkeypatch.setattr(unloaded_entries, "RANGE_BYTES", 2_000)


def recover(directory, batches, open_files_max=100):
    """Write a frame for each batch; return the entries, and a log that has not loaded them."""
    make(str(directory))
    wal, _ = reopen(str(directory))
    for one in batches:
        append(wal, one)
    wal.close(clean=False)
    wal, recovered = reopen(str(directory))
    wal.close(clean=False)
    entries = list(recovered.entries)
    unload_entries(OS_FILES, recovered.entries, recovered.ranges, open_files_max=open_files_max)
    return entries, Log(recovered.entries)


def plain_batches(count=30):
    return [batch(sized(index), term=1) for index in range(1, count + 1)]


def loaded(log):
    return [one.index for one in log.entries if isinstance(one.data, bytes)]


def random_batches(random):
    """Return batches of which some replace the end of the log."""
    batches, last, term = [], 0, 1
    for _ in range(40):
        if last and random.random() < 0.25:
            last, term = max(0, last - random.randrange(1, 9)), term + 1
        entries = []
        for _ in range(random.randrange(4)):
            last += 1
            data = random.choice([random.randbytes(random.randrange(1, 900)), fill_pattern(2)])
            is_noop = random.random() < 0.1
            entries.append(
                Entry(last, term, EntryKind.NOOP) if is_noop else entry(last, term, data)
            )
        batches.append(batch(*entries, term=term))
    fills_newest_segment = entry(last + 2, term, bytes(8_192))
    return [*batches, batch(entry(last + 1, term)), batch(fills_newest_segment)]


@pytest.mark.parametrize("seed", range(scaled(10)))
def test_entries_are_read_again_in_any_order_also_after_replacements(tmp_path, seed):
    random = Random(seed)
    entries, log = recover(tmp_path, random_batches(random))
    assert {one.index for one in entries if one.kind is EntryKind.NOOP} <= set(loaded(log))
    assert len(loaded(log)) < len(entries)
    assert data_bytes_of(entries) - len(entries) <= log.data_bytes <= data_bytes_of(entries)

    for one in random.sample(entries, len(entries)):
        assert log.entry(one.index) == one
        assert log.data_bytes == data_bytes_of(log.entries)

    assert log.entries == entries


def test_a_slice_loads_its_entries_and_few_others(tmp_path):
    entries, log = recover(tmp_path, plain_batches())
    before = set(loaded(log))

    assert log.slice(10, 30, 3 * len(entries[0].data)) == tuple(entries[9:12])
    assert set(loaded(log)) - before <= set(range(8, 16))


@pytest.mark.parametrize(("loaded_bytes", "is_all"), [(27_000, True), (26_999, False)])
def test_the_end_of_the_log_stays_in_memory(tmp_path, monkeypatch, loaded_bytes, is_all):
    monkeypatch.setattr(unloaded_entries, "LOADED_BYTES", loaded_bytes)

    _, log = recover(tmp_path, plain_batches())

    assert set(loaded(log)) >= set(range(4, 31))
    assert (1 in loaded(log)) == is_all


def test_loading_neither_restores_replaced_entries_nor_compacted_entries(tmp_path):
    entries, log = recover(tmp_path, plain_batches())
    log.splice([entry(4, term=2)])
    log.compact(1)

    assert [log.entry(2), log.entry(3)] == entries[1:3]
    assert log.entries == [*entries[1:3], entry(4, term=2)]


def test_unloaded_data_cannot_be_sent_or_stored(tmp_path):
    _, log = recover(tmp_path, plain_batches())

    with pytest.raises(TypeError):
        msgspec.msgpack.encode(log.entries[0])


def test_entries_outlast_their_deleted_directory(tmp_path):
    entries, log = recover(tmp_path / "n1", plain_batches())

    shutil.rmtree(tmp_path / "n1")

    assert log.slice(1, 30, 2**30) == tuple(entries)


@pytest.mark.parametrize("size", [0, 8192])
def test_a_segment_that_was_changed_since_the_start_is_refused(tmp_path, size):
    _, log = recover(tmp_path, plain_batches())
    for length in (SECTOR_BYTES, size):
        os.truncate(tmp_path / segment_name(1), length)

    with pytest.raises(DiskFailed, match=f"{segment_name(1)}: entry 1 .* Start it again.* replace"):
        log.entry(1)


def test_open_segments_are_limited_and_closed_with_their_last_entry(tmp_path, monkeypatch):
    handles = set()
    open_file, close_file = OS_FILES.open, OS_FILES.close

    def record_open(path, *, write):
        handle = open_file(path, write=write)
        handles.add(handle)
        return handle

    monkeypatch.setattr(OS_FILES, "open", record_open)
    monkeypatch.setattr(OS_FILES, "close", lambda one: (handles.discard(one), close_file(one)))
    entries, log = recover(tmp_path, plain_batches(), open_files_max=2)
    assert len(handles) == 2
    assert 1 in loaded(log)

    assert log.slice(1, 30, 2**30) == tuple(entries)

    assert handles == set()


def test_entries_outlast_an_overwritten_newest_segment(tmp_path):
    entries, log = recover(tmp_path, plain_batches())

    os.truncate(max(tmp_path.glob("wal-0*.seg")), SECTOR_BYTES)

    assert log.slice(1, 30, 2**30) == tuple(entries)
