"""The index of deadlines, with enough keys to fill, shrink and merge its runs."""

import tracemalloc
from itertools import chain
from random import Random

import pytest

from raftcache.store import machine
from raftcache.store.apply.context import StoreLimits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Delete,
    Evict,
    Expire,
    RaiseVersion,
    Set,
    SetExpiring,
    SetWithOptions,
)
from raftcache.store.model.records import COPIED_BYTES_MAX, EXPIRE, NEVER, record_digest
from raftcache.store.state import expiry
from raftcache.store.state.expiry import AHEAD_MS, RUN_ENTRIES, RUN_ENTRIES_MIN
from tests.support.effort import thinned

from .snapshots import assert_same, at, next_deadline_of, restored, slices_of


def random_commands(random):
    """Return either sets that are applied together, or commands of all kinds."""
    kinds = random.choice([2, 5])
    commands = []
    for _ in range(random.choice([1, 4, 60])):
        key, ttl_ms = b"%d" % random.randrange(400), random.choice([50, random.randint(1, 400)])
        value = b"v" * random.choice([0, 9, COPIED_BYTES_MAX + 1])
        choices = [
            SetExpiring(key, value, ttl_ms),
            SetExpiring(key, value, ttl_ms) if random.randrange(4) else Set(key, value),
            SetWithOptions(key, value, ttl_ms, True, None),
            Expire(key, ttl_ms),
            Delete(key),
        ]
        commands.append(random.choice(choices[:kinds]))
    return commands


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(6)))
def test_keys_expire_in_the_order_of_deadline_and_name(seed, monkeypatch):
    for name, value in [("RUN_ENTRIES", 12), ("RUN_ENTRIES_MIN", 2), ("AHEAD_MS", 20)]:
        monkeypatch.setattr(expiry, name, value)
    monkeypatch.setattr(expiry, "_RUN_IDS", 150)
    monkeypatch.setattr(machine, "EXPIRED_MAX", 25)
    random, store, time_ms, model = Random(seed), StateMachine(), 0, {}
    at(store, 0, RaiseVersion(5))
    for step in range(300):
        time_ms += random.choice([0, 1, 3, 30])
        due = sorted((deadline, key) for key, deadline in model.items() if 0 < deadline <= time_ms)
        commands, rev = random_commands(random), store.store_rev
        for _, key in due[:25]:
            del model[key]
        for command in commands:
            if type(command) is Delete:
                model.pop(command.key, None)
            elif type(command) is not Expire or command.key in model:
                model[command.key] = 0 if type(command) is Set else time_ms + command.ttl_ms

        at(store, time_ms, *commands)

        changes = store.keyspace.history.changes_after(rev)
        assert [c.key for c in changes if c.kind == EXPIRE] == [key for _, key in due[:25]]
        timed = sorted(key for key, deadline in model.items() if deadline)
        assert sorted(chain(*store.keyspace.key_lists(timed=True))) == timed
        assert store.keyspace.count_keys(timed=True) == len(timed)
        assert store.next_deadline_ms <= min(filter(None, model.values()), default=NEVER)
        if seed % 2:
            store.prepare_expiry(time_ms)
        if step == 150:
            store = restored(slices_of(store))
    assert next_deadline_of(store) == min(filter(None, model.values()), default=NEVER)
    assert store.keyspace.table.digest_sum == sum(record_digest(k, store.find(k)) for k in model)
    assert_same(restored(slices_of(store)), store)


def filled(count, ttl_ms):
    store, keys = StateMachine(), [b"%06d" % number for number in range(count)]
    at(store, 0, RaiseVersion(5))
    for start in range(0, count, RUN_ENTRIES):
        at(store, 0, *[SetExpiring(key, b"", ttl_ms) for key in keys[start : start + RUN_ENTRIES]])
    return store, keys


def test_extended_deadlines_are_moved_in_portions_before_they_are_due():
    store, keys = filled(8 * RUN_ENTRIES + 1, 10_000)
    at(store, 1, *[Expire(key, 60_000) for key in keys])
    index, digest = store.keyspace.deadlines, store.digest()

    def runs_not_moved():
        return sum(run.times_ms[-1] == 10_000 for run in index._runs.values())

    store.prepare_expiry(10_000 - AHEAD_MS - 1)
    assert runs_not_moved() == 8
    store.prepare_expiry(10_000 - AHEAD_MS)
    assert runs_not_moved() == 4
    store.prepare_expiry(10_000 - AHEAD_MS)
    assert runs_not_moved() == 0
    assert store.digest() == digest


def test_few_remaining_keys_do_not_keep_their_runs():
    store, keys = filled(10 * RUN_ENTRIES + 1, 10_000)

    kept = keys[:: RUN_ENTRIES // RUN_ENTRIES_MIN]
    at(store, 1, *[Delete(key) for key in sorted(set(keys) - set(kept))])

    index = store.keyspace.deadlines
    assert (index._runs, index._heads, index._unprepared) == ({}, [], [])
    assert sorted(chain(*store.keyspace.key_lists(timed=True))) == kept


@pytest.mark.parametrize("together", [True, False])
def test_the_index_shares_the_key_object_after_overwrites(together):
    store, keys = StateMachine(), [b"key %d" % number for number in range(8)]
    at(store, 0, RaiseVersion(5), *[Set(key, b"") for key in keys])

    for ttl_ms in (500, 100, 900):
        sets = [SetExpiring(key, b"", ttl_ms) for key in keys]
        for entry in [sets] if together else [[one] for one in sets]:
            at(store, 0, *entry)

        timed, ordered = (chain(*store.keyspace.key_lists(timed=timed)) for timed in (True, False))
        assert set(map(id, timed)) == set(map(id, ordered))


@pytest.mark.parametrize("evicts", [False, True])
def test_large_values_that_are_removed_together_are_freed_beyond_the_history(evicts):
    store, keys, size = StateMachine(), [b"%d" % number for number in range(200)], 256 * 1024
    at(store, 0, RaiseVersion(5))
    tracemalloc.start()
    try:
        at(store, 0, *[SetExpiring(key, bytes(size), 100) for key in keys])
        if evicts:
            at(store, 0, *[Evict(key, store.find(key).mod_rev) for key in keys])
        else:
            at(store, 100)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert not store.key_count
    assert used_bytes < 1.25 * StoreLimits().history_bytes
    assert_same(restored(slices_of(store)), store)
