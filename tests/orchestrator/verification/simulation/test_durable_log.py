"""The simulator's own record of the disks, on which its checks rely."""

import pytest

from orchestrator.verification.simulation.invariants.durable_log import DurableLog, have_majority
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Entry, EntryKind, HardState
from raftcache.storage.wal import WalBatch


@pytest.mark.parametrize(
    ("voters", "outgoing", "expected"),
    [("abx", "", True), ("abxy", "", False), ("abx", "axy", False), ("axy", "abx", False)],
)
def test_majority_is_more_than_half_of_both_sets_of_voters(voters, outgoing, expected):
    configuration = Configuration(voters=tuple(voters), voters_outgoing=tuple(outgoing))

    assert have_majority(configuration, lambda voter: voter in "ab") is expected


@pytest.mark.parametrize(
    ("snapshot", "index", "term", "expected"),
    [
        (0, 1, 1, True),
        (0, 2, 1, False),
        (0, 2, 2, True),
        (0, 2, None, True),
        (0, 3, None, False),
        (3, 3, 9, True),
        (3, 4, 9, False),
    ],
)
def test_entry_is_durable_in_a_snapshot_or_until_it_is_replaced(snapshot, index, term, expected):
    log = DurableLog(lambda: snapshot)
    log.add([WalBatch(None, [Entry(number, 1, EntryKind.NOOP, b"") for number in (1, 2, 3)])])
    log.add([WalBatch(None, [Entry(2, 2, EntryKind.NOOP, b"")])])

    assert log.has(index, term) is expected


@pytest.mark.parametrize(
    ("batch", "message"),
    [
        (WalBatch(HardState(1, "a"), []), "term on a disk never falls"),
        (WalBatch(HardState(2, "b"), []), "vote on a disk never changes"),
        (WalBatch(HardState(2), []), "vote on a disk never changes"),
        (WalBatch(None, [], (6, 2)), "no snapshot reaches"),
    ],
)
def test_write_that_loses_a_term_a_vote_or_entries_is_detected(batch, message):
    log = DurableLog(lambda: 5)
    log.add([WalBatch(HardState(2, "a"), [], (5, 2))])

    with pytest.raises(AssertionError, match=message):
        log.add([batch])
