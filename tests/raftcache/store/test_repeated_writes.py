"""A group that changes a collection repeatedly stores its record only once.

This optimization changes no result, revision, event or snapshot.
"""

import random
from unittest.mock import patch

import pytest

from raftcache.operations import PINNED_SUFFIX
from raftcache.store.apply import repeated_writes
from raftcache.store.apply.context import StoreLimits
from raftcache.store.collections.actions import Count, Pop, Push, Put
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c

from .snapshots import assert_same, at, rest_of

KEYS = [b"a", b"b", b"c"]
LIMITS = StoreLimits(history_changes=20, history_bytes=500)


def push(key):
    return c.CollectionWrite(key, "list", Push([b"x"]), False)


def random_operation(rng):
    key = rng.choice(KEYS)
    others = [
        c.CollectionWrite(key, "set", Put([b"x"]), False),
        c.CollectionRead(key, None, Count()),
        c.Set(key, b"1"),
        c.IncrStrictly(key, 1),
        c.SetDeadline(key, 9, 1_000),
        c.SetExpiring(key, b"1", 2),
        c.SetWithOptions(key, b"1", 3, True, 1),
        c.Range(b"", None, 5),
        c.Group((), (push(key),) * 5),
        *(c.SetDeadline(key, ttl_ms) for ttl_ms in (None, 0, 1, 50)),
        *(kind(key) for kind in (c.Delete, c.Get, c.Stat, c.Mark)),
    ]
    pop = c.CollectionWrite(key, "list", Pop(), False)
    return rng.choice([push(key), pop, rng.choice(others)])


def new_machine(version=c.COMMAND_VERSION):
    machine = StateMachine(LIMITS)
    at(machine, 1, c.RaiseVersion(version), c.OpenSession(60_000))
    machine.keyspace.new_changes = []
    return machine


def events_of(machine):
    changes, machine.keyspace.new_changes = machine.keyspace.new_changes, []
    return [(each.rev, each.key, each.kind, each.before and each.before.value) for each in changes]


@pytest.mark.slow
@pytest.mark.parametrize("version", [7, c.COMMAND_VERSION])
def test_staging_changes_no_result_revision_event_or_snapshot(version):
    rng = random.Random(version)
    staged, direct = new_machine(version), new_machine(version)
    for now_ms in range(1, 300):
        group = c.Group((), tuple(random_operation(rng) for _ in range(rng.randrange(30))))
        snapshots = staged.begin_snapshot(), direct.begin_snapshot()
        with patch.object(repeated_writes, "_should_stage", lambda _ops: False):
            expected = at(direct, now_ms, group)

        assert at(staged, now_ms, group) == expected
        assert events_of(staged) == events_of(direct)
        past = c.RangeWithCollections(b"", None, 5, at_rev=direct.keyspace.oldest_rev)
        assert staged.read(past) == direct.read(past)
        assert_same(staged, direct)
        assert rest_of(snapshots[0]) == rest_of(snapshots[1])


@pytest.mark.parametrize(("key", "records"), [(b"a", 1), (b"a" + PINNED_SUFFIX, 10)])
def test_one_record_is_stored_unless_the_key_is_pinned(key, records):
    machine = new_machine()
    table = machine.keyspace.table

    with patch.object(table, "put", wraps=table.put) as put:
        (result,) = at(machine, 1, c.Group((), (c.Mark(key), *[push(key)] * 10)))

    assert put.call_count == records
    assert [each.mod_rev for each in result.results[1:]] == list(range(1, 11))
