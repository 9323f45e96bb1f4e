"""Writing and replay use the same rule for which batches may follow each other."""

import pytest

from raftcache.raft.types import Entry, EntryKind
from raftcache.storage.wal_index import SegmentSummary, WalBatch, WalIndex
from raftcache.storage.wal_reader import LogReplay

from .builders import batch, entry

BEFORE = [batch(entry(1), entry(2), term=2), batch(term=3, base=(5, 2)), batch(entry(6), entry(7))]
"""A log in term 3 that restarted behind entry 5 and has entries 6 and 7."""


@pytest.mark.parametrize(
    ("batches", "fits"),
    [
        ([batch(term=2)], False),
        ([batch(term=3, vote="n2#1")], True),
        ([batch(term=4), batch(term=3)], False),
        ([batch(entry(5))], False),
        ([batch(entry(6))], True),
        ([batch(entry(8))], True),
        ([batch(entry(9))], False),
        ([batch(entry(8), entry(9)), batch(entry(10)), batch(entry(9)), batch(entry(10))], True),
        ([batch(entry(8)), batch(entry(10))], False),
        ([batch(entry(8), entry(10))], False),
        ([batch(entry(6)), batch(entry(8))], False),
        ([batch(base=(4, 3))], False),
        ([batch(base=(5, 3))], True),
        ([batch(entry(21), base=(20, 3))], True),
        ([batch(entry(20), base=(20, 3))], False),
        ([batch(entry(22), base=(20, 3))], False),
        ([batch(base=(20, 3)), batch(entry(8))], False),
    ],
)
def test_index_and_replay_agree_on_valid_next_batches(batches: list[WalBatch], fits: bool) -> None:  # noqa: FBT001 - a table's column
    wal_index, replay = WalIndex(), LogReplay()
    for one in (wal_index, replay.wal_index):
        one.segments.append(SegmentSummary(1))
    for one in BEFORE:
        assert wal_index.find_problem([one]) == ""
        wal_index.take(one)
        assert replay.take(one) == ""

    assert (wal_index.find_problem(batches) == "") == fits
    assert (next(filter(None, map(replay.take, batches)), "") == "") == fits


def test_log_restart_at_index_zero_is_invalid() -> None:
    assert WalIndex().find_problem([batch(base=(0, 0))]) != ""
    assert WalIndex().find_problem([batch(base=(1, 1))]) == ""


def test_batch_with_non_consecutive_inner_indexes_is_refused() -> None:
    replay = LogReplay()
    replay.wal_index.segments.append(SegmentSummary(1))
    wrong = [entry(1), Entry(1, 1, EntryKind.COMMANDS, b""), entry(3)]

    assert replay.take(batch(*wrong, term=1)) != ""


def test_replay_drops_entries_before_a_snapshot_and_still_accepts_replacements() -> None:
    replay = LogReplay()
    replay.wal_index.segments.append(SegmentSummary(1))
    assert replay.take(batch(entry(1), entry(2), entry(3), entry(4), term=1)) == ""

    replay.forget_before(3)
    assert (replay.term_at(2), replay.term_at(3), replay.entries_after(3)) == (None, 1, [entry(4)])
    assert replay.take(batch(entry(2), entry(3))) == ""
    replay.forget_before(3)

    assert (replay.term_at(2), replay.term_at(3), replay.entries_after(3)) == (None, 1, [])
