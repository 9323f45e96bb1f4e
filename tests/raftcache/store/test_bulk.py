"""Restoring and freeing many keys in small steps."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.store.model.records import Span
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.state.containers import OrderedKeys

from .snapshots import machine_of, numbered, slices_of


@pytest.mark.parametrize("count", [1, 1000, 100_000])
def test_state_machine_is_freed_incrementally(count: int) -> None:
    machine = machine_of(numbered(2500))

    turns = 1
    while not machine.free(count):
        turns += 1

    assert turns >= 2500 // count
    assert (machine.key_count, len(machine.keyspace._ordered)) == (0, 0)
    assert list(machine.keyspace.history.changes()) == []


def test_unfinished_restore_is_freed_incrementally() -> None:
    """A newer snapshot may arrive while one is being installed."""
    restorer = Restorer()
    for data in slices_of(machine_of(numbered(500)), 2000)[:10]:
        restorer.feed(data)

    while not restorer.free(10):
        pass

    assert len(restorer._keyspace) == 0
    with pytest.raises(AssertionError, match="no more"):
        restorer.feed(b"")


@given(st.lists(st.integers(1, 2500), max_size=8), st.integers(0, 3000))
def test_sorted_keys_are_appended_as_if_one_by_one(sizes: list[int], shed: int) -> None:
    """This also tells when a release of sortedcontainers keeps its items in another way."""
    keys = OrderedKeys()
    count = 0
    for size in sizes:
        keys.append_sorted([b"%08d" % number for number in range(count, count + size)])
        count += size
        for number in {0, count // 2, count - 1}:
            assert keys.bisect_left(b"%08d" % number) == number
        keys._check()
    keys.add(b"00000000!")
    keys._check()
    assert list(keys) == sorted({*(b"%08d" % number for number in range(count)), b"00000000!"})

    keys.drop_greatest(shed)

    keys._check()
    assert len(keys) <= max(0, count + 1 - shed)
    keys.append_sorted([b"9"])
    keys._check()


def test_state_machine_is_not_freed_during_a_snapshot() -> None:
    machine = machine_of(numbered(3))
    machine.begin_snapshot()

    with pytest.raises(AssertionError, match="in use"):
        machine.free(10)


@given(
    portions=st.lists(st.sets(st.integers(0, 9_999), max_size=300), max_size=40),
    has_index=st.booleans(),
)
def test_new_keys_are_added_as_if_one_by_one(portions: list[set[int]], *, has_index: bool) -> None:
    keys = OrderedKeys()
    expected: set[int] = set()
    keys._reset(8)  # how many keys a part of it has: many parts, and many that are split
    for portion in portions:
        keys.add_new([b"%04d" % number for number in portion - expected])
        expected |= portion
        keys._check()
        if has_index and expected:
            assert keys[len(keys) // 2] == b"%04d" % sorted(expected)[len(expected) // 2]

    assert list(keys) == [b"%04d" % number for number in sorted(expected)]


@given(st.sets(st.integers(0, 499)), st.integers(0, 500), st.integers(0, 500), st.booleans())
def test_only_skipped_keys_are_left_out(kept: set[int], start: int, end: int, reverse) -> None:
    keys = OrderedKeys(b"%03d" % number for number in range(500))
    skipped = OrderedKeys(key for key in keys if int(key) not in kept)
    span = Span(b"%03d" % start, b"%03d" % end)

    found = keys.keys_around(span, skipped, reverse=reverse)

    expected = [key for key in keys.keys_in(span, reverse=reverse) if int(key) in kept]
    assert [key for key in found if int(key) in kept] == expected
