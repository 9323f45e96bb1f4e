"""A value of any size can be read in every way, and results stay bounded."""

import pytest

from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Batch,
    Delete,
    Get,
    IdempotentCommand,
    OpenSession,
    RaiseVersion,
    Range,
    Set,
    Txn,
)
from raftcache.store.model.results import Failure, ReplyNotKept, Watch

from .snapshots import at

MIB = 2**20
SIZES = [4 * MIB - 64, 4 * MIB - 63, 32 * MIB]


def holding(version=5, **sizes):
    machine = StateMachine()
    at(machine, 0, RaiseVersion(version))
    for key, size in sizes.items():
        at(machine, 0, Set(key.encode(), bytes(size)))
    return machine


def lengths(results):
    return [None if type(one) is Failure else len(one.value) for one in results]


@pytest.mark.parametrize("size", SIZES)
def test_every_read_returns_a_large_value_beside_small_ones(size):
    machine = holding(large=size, small=1_000)
    gets = (Get(b"small"), Get(b"large"), Get(b"small"))
    page = Range(b"l", b"m", 10)

    assert len(machine.read(Get(b"large")).value) == size
    assert lengths(machine.read(Batch(gets)).results) == [1_000, size, 1_000]
    for command in (Batch((*gets, Delete(b"none"))), Txn((), gets, ())):
        [done] = at(machine, 0, command)
        assert lengths(done.results[:3]) == [1_000, size, 1_000]
    [done] = at(machine, 0, Txn((), (page, Get(b"small")), ()))
    assert lengths([*done.results[0].items, done.results[1]]) == [size, 1_000]


@pytest.mark.parametrize("size", SIZES)
def test_writes_return_a_large_previous_value(size):
    machine = holding(a=size, b=size)

    conflict, replaced, deleted = at(
        machine, 0, Set(b"a", b"", if_mod_rev=0), Set(b"a", b"", prev=True), Delete(b"b", prev=True)
    )

    assert len(conflict.value) == len(replaced.prev) == len(deleted.prev) == size


@pytest.mark.parametrize("keys", ["ab", "ba"])
@pytest.mark.parametrize("over", [0, 1])
def test_a_reply_has_4_mib_besides_its_largest_value(keys, over):
    machine = holding(a=4 * MIB - 2 * 64 + over, b=6 * MIB)

    results = machine.read(Batch(tuple(Get(key.encode()) for key in keys))).results

    assert [type(one) is Failure for one in results] == [False, bool(over)]


def test_a_cluster_with_an_earlier_release_applies_entries_as_that_does():
    machine = holding(4, large=5 * MIB)

    assert len(machine.read(Get(b"large")).value) == 5 * MIB
    [failed, replaced] = at(
        machine, 0, Txn((), (Get(b"large"),), ()), Set(b"large", b"", prev=True)
    )

    assert failed.error == "too_large"
    assert replaced.prev_omitted


def test_a_write_with_a_large_result_is_applied_once():
    machine = holding(large=5 * MIB)
    [opened] = at(machine, 0, OpenSession(1_000))
    write = IdempotentCommand(opened.session, 1, 0, 7, Set(b"large", b"new", prev=True))

    first, again = at(machine, 0, write, write)

    assert len(first.prev) == 5 * MIB
    assert again == ReplyNotKept()
    assert machine.store_rev == 2


@pytest.mark.parametrize("size", SIZES)
def test_an_event_has_a_large_value_and_a_large_previous_one(size):
    machine = holding(large=size)
    machine.feed.follow()
    at(machine, 0, Set(b"large", bytes(size)))

    watch = Watch(key=b"large", is_prefix=False, from_rev=2, prev=True, wait_ms=0)
    [event] = machine.feed.events_for(machine.feed.take_new_changes(), watch).events

    assert len(event.value) == len(event.prev) == size
