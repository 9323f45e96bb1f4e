"""A bulk commit leaves the same keys as an ordinary commit, and a gap in the history."""

from random import Random

import pytest

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.operations import PINNED_SUFFIX
from raftcache.store.apply import transaction_commit
from raftcache.store.collections.actions import Push
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    CollectionWrite,
    Delete,
    Expire,
    RaiseVersion,
    Range,
    Set,
    SetDeadline,
    SetExpiring,
    TransactionBegin,
    TransactionChunk,
    TransactionCommit,
    TransactionRead,
)
from raftcache.store.model.records import DELETE, EXPIRE, Span
from raftcache.store.state.containers import OrderedKeys
from tests.support.effort import scaled

from .snapshots import apply, assert_same, at, rest_of, restored, slices_of

JOBS = b"redis/15/"


def random_writes(random, count):
    writes = []
    for _ in range(count):
        number = random.randrange(600)
        key = random.choice([b"redis/0/", JOBS]) + b"%d" % number
        key += PINNED_SUFFIX if number == 99 else b""
        choices = [
            Set(key, bytes(random.choice([1, 1, 5_000]))),
            SetExpiring(key, b"v", random.choice([5, 9_000])),
            Expire(key, 8_000),
            Delete(key),
            CollectionWrite(key, "list", Push([b"e"]), False),
        ]
        writes.append(random.choice(choices))
    return writes


def new_store():
    store = StateMachine()
    apply(store, RaiseVersion(8))
    store.keyspace.table.protect((JOBS,), 1)
    return store


def stage(store, writes):
    apply(store, TransactionBegin(1, (0, 15), False))
    for start in range(0, len(writes), 500):
        apply(store, TransactionChunk(1, tuple(writes[start : start + 500])))


def contents(store):
    table = store.keyspace.table
    totals = store.data_bytes, table.volatile_bytes, table.pinned_bytes, table.job_bytes
    protected = table.protected.counts, table.protected.payloads, table.protected.backlog.totals()
    records = list(store.keyspace.scan(Span(b"", None), {}))
    return records, store.store_rev, table.digest_sum, table.redis_deadlines, totals, protected


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_bulk_commit_equals_a_commit_key_by_key(seed, monkeypatch):
    stores, reported = (new_store(), new_store()), (set(), set())
    read = TransactionRead(2, (Range(JOBS, None, 1_000, keys_only=True),))
    for store, changes_max, keys in zip(stores, (10_000, 0), reported, strict=True):
        monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", changes_max)
        random = Random(seed)
        apply(store, *random_writes(random, 1_500))
        stage(store, random_writes(random, 2_500))
        apply(store, TransactionBegin(2, (15,), True))
        snapshot, digest, page = store.begin_snapshot(), store.digest(), store.read(read)
        store.keyspace.on_keys_changed = keys.update

        apply(store, TransactionCommit(1))

        assert store.read(read).results[0].items == page.results[0].items
        assert restored(rest_of(snapshot)).digest() == digest
        assert_same(store, restored(slices_of(store)))
    assert contents(stores[0]) == contents(stores[1])
    assert reported[0] == reported[1]
    for store in stores:
        at(store, 20_000)
    assert contents(stores[0]) == contents(stores[1])


@pytest.mark.parametrize(("count", "changes"), [(10_000, 10_000), (10_001, 1)])
def test_only_a_commit_beyond_the_limit_is_left_out_of_the_history(count, changes):
    store = new_store()
    stage(store, [Set(JOBS + b"%d" % number, b"") for number in range(count)])

    apply(store, TransactionCommit(1))

    assert (store.store_rev, store.key_count, len(store.keyspace.history)) == (1, count, changes)


def test_snapshot_keeps_message_batches(monkeypatch):
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 0)
    store = new_store()
    stage(store, [Set(CHANNELS_PREFIX + b"c", b"%d" % number) for number in range(201)])

    apply(store, TransactionCommit(1))

    assert (store.key_count, len(store.keyspace.history)) == (0, 6)
    assert_same(store, restored(slices_of(store)))


@pytest.mark.parametrize("step", [1, 3])
def test_sorted_keys_are_removed_from_any_position(step):
    keys = [b"%02d" % number for number in range(30)]
    for start in range(30):
        for stop in range(start, 31):
            ordered = OrderedKeys(keys)
            ordered._reset(4)

            ordered.remove_sorted(keys[start:stop:step])

            ordered._check()
            assert list(ordered) == sorted(set(keys) - set(keys[start:stop:step]))


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize("version", [9, 10])
def test_a_commit_records_each_expiry_once_since_version_10(monkeypatch, is_bulk, version):
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 0 if is_bulk else 100)
    new, late, old, deleted, ended = [JOBS + b"%d" % number for number in range(5)]
    store = new_store()
    apply(store, RaiseVersion(version))
    apply(store, Set(old, b""), Set(deleted, b""), SetExpiring(ended, b"", 500))
    writes = [SetExpiring(new, b"", 500), SetExpiring(ended, b"", 500), Set(late, b"")]
    writes += [SetDeadline(late, 0, 1), SetDeadline(old, 0, 1), SetDeadline(deleted, -1, 1)]
    stage(store, writes)
    store = restored(slices_of(store))

    at(store, store.time_ms + 600, TransactionCommit(1))

    if is_bulk:
        [commit] = store.keyspace.flushed.flushes
        kinds = dict(zip(commit.committed, commit.committed_kinds, strict=True))
    else:
        kinds = {change.key: change.kind for change in store.feed.past(store.store_rev)}
    expiries = dict.fromkeys([new, late, old], EXPIRE) if version == 10 else {}
    assert kinds == {old: DELETE, deleted: DELETE} | expiries
    assert store.key_count == 0
