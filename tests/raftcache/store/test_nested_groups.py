"""From command version 8 on, a nested group that exceeds a limit changes nothing."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.store.apply import transactions
from raftcache.store.collections.actions import ELEMENTS_MAX, Find, Pop, Push
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.results import Failure

KEYS = st.sampled_from([b"a", b"b", b"c"])
OPERATIONS = st.lists(
    st.one_of(
        st.builds(c.Set, KEYS, st.just(b"1")),
        st.builds(c.SetExpiring, KEYS, st.just(b"2"), st.just(500)),
        st.builds(c.Expire, KEYS, st.sampled_from([None, 100, 900])),
        st.builds(c.Copy, KEYS, KEYS, st.booleans(), st.booleans()),
        st.builds(c.DeleteRange, KEYS, st.none()),
        st.builds(c.Range, KEYS, st.none(), st.just(5)),
        *(st.builds(kind, KEYS) for kind in (c.Delete, c.Incr, c.Get, c.Stat)),
        st.builds(
            c.CollectionWrite,
            KEYS,
            st.just("list"),
            st.sampled_from([Push([b"x"]), Pop()]),
            st.booleans(),
        ),
    ),
    max_size=8,
).map(tuple)
TOO_LARGE = c.RejectedOperation("too_large", "a limit")


def machine_after(ops, version=c.COMMAND_VERSION):
    machine = StateMachine()
    apply(machine, c.RaiseVersion(version))
    apply(machine, c.Group((), (*ops, c.Mark(b"a"))))
    machine.keyspace.new_changes = []
    return machine


def apply(machine, command):
    return machine.apply(machine.last_applied + 1, c.encode_commands([command], 1))[0]


def apply_nested(machine, *ops):
    return apply(machine, c.Group((), (c.Group((), ops),))).results[0]


def state_of(machine):
    changes = [
        (change.rev, change.key, change.kind, change.before and change.before.value)
        for change in machine.keyspace.new_changes
    ]
    return machine.digest(), machine.data_bytes, changes


@given(OPERATIONS, OPERATIONS)
def test_staging_changes_neither_results_nor_revisions_nor_events(setup, ops):
    staged, direct = machine_after(setup), machine_after(setup)

    assert apply_nested(staged, *ops) == apply(direct, c.Group((), ops))
    assert state_of(staged) == state_of(direct)


@given(OPERATIONS, OPERATIONS)
def test_a_limit_discards_the_changes_before_and_after_it(setup, ops):
    machine = machine_after(setup)
    before = state_of(machine)

    result = apply_nested(machine, *ops, c.Group((), (TOO_LARGE,)), *ops)

    assert (result, state_of(machine)) == (
        Failure("too_large", "a limit; nothing was changed"),
        before,
    )


@pytest.mark.parametrize(("version", "is_kept"), [(7, False), (8, True)])
def test_entries_of_version_7_replay_as_before(version, is_kept):
    push = c.CollectionWrite(b"a", "list", Push([b""] * ELEMENTS_MAX), False)
    machine = machine_after([push, push], version)
    pop = c.CollectionWrite(b"a", "list", Pop(ELEMENTS_MAX + 1), False)

    apply_nested(machine, pop, c.Delete(b"a"))

    assert machine.keyspace.has(b"a") == is_kept


@given(OPERATIONS, OPERATIONS, OPERATIONS)
def test_a_dry_run_discards_the_same_changes(setup, discarded, kept):
    machine = machine_after(setup)
    command = c.Group((), (*kept, c.Group((), (*discarded, TOO_LARGE)), *kept))
    expected = machine.data_bytes + machine.dry_run(command).growth

    apply(machine, command)

    assert machine.data_bytes == expected


@pytest.mark.parametrize(
    ("element", "count", "is_applied"), [(b"1", 3, True), (b"1", 4, False), (b"2", 100, True)]
)
def test_searches_with_many_matches_have_a_limit(monkeypatch, element, count, is_applied):
    monkeypatch.setattr(transactions, "COMPARED_ELEMENTS_MAX", 3_000)
    machine = machine_after([c.CollectionWrite(b"a", "list", Push([b"1"] * 1_000), False)])
    search = c.CollectionRead(b"a", "list", Find(element, limit=None))

    apply_nested(machine, c.Incr(b"b"), *[search] * count)

    assert machine.keyspace.has(b"b") == is_applied
