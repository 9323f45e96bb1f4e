"""The command that compacts the history."""

import pytest

from raftcache.store.apply.context import StoreLimits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import Command, Compact, Range, Set, encode_commands
from raftcache.store.model.results import CompactResult, Failure, RangeResult, Result

from .snapshots import assert_same, rest_of, restored, slices_of

SETS = [Set(b"a", b"%d" % number) for number in range(4)]


def apply(machine: StateMachine, *commands: Command) -> list[Result]:
    return machine.apply(machine.last_applied + 1, encode_commands(commands, 0))


@pytest.mark.parametrize(("to", "oldest"), [(None, 4), (4, 4), (2, 2), (1, 1), (0, 1)])
def test_compact_discards_history_up_to_a_revision(to: int | None, oldest: int) -> None:
    machine = StateMachine(StoreLimits(history_changes=3))
    apply(machine, *SETS)
    digest = machine.digest()

    [first, again] = apply(machine, Compact(to), Compact(to))

    assert first == again == CompactResult(oldest)
    assert (machine.store_rev, machine.digest()) == (4, digest), "it changes nothing that is"
    refused = machine.read(Range(b"", None, 10, at_rev=oldest - 1))
    assert (refused.error, refused.oldest) == ("compacted", oldest)
    page = machine.read(Range(b"", None, 10, at_rev=oldest))
    assert [item.value for item in page.items] == [b"%d" % (oldest - 1)]
    missed = machine.feed.past(oldest)
    assert (missed.error, missed.oldest) == ("compacted", oldest + 1)
    changes = machine.feed.past(oldest + 1)
    assert not isinstance(changes, Failure)
    assert [change.rev for change in changes] == list(range(oldest + 1, 5))
    assert machine.keyspace.history.size_bytes == 2 * (4 - oldest)


def test_compact_to_a_future_revision_is_refused() -> None:
    machine = StateMachine()
    apply(machine, *SETS)

    [result] = apply(machine, Compact(5))

    assert result.error == "bad_request"
    assert isinstance(machine.read(Range(b"", None, 10, at_rev=0)), RangeResult)


def test_snapshot_in_progress_is_unaffected_by_compaction() -> None:
    machine = StateMachine()
    apply(machine, *SETS)
    run = machine.begin_snapshot()
    first = run.next_slice(4096)
    assert first is not None
    entry = encode_commands([Compact(3)], 0)
    machine.apply(machine.last_applied + 1, entry)

    other = restored([first, *rest_of(run, 4096)])

    assert other.keyspace.oldest_rev == 0
    other.apply(other.last_applied + 1, entry)
    assert_same(machine, other)
    assert_same(machine, restored(slices_of(machine)))
