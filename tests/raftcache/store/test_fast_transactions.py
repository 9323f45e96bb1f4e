"""Transactions and groups of sets have the same effect in one pass as one by one."""

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from raftcache.common.formats.job_keys import DATA, JOBS, encode_state, job_key
from raftcache.store.apply import transactions
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.state.keyspace import SEVERAL, can_share_revision
from tests.released.logs import LOWERED_LIMITS, machine_with
from tests.released.random_logs import OTHER_KEYS, QUEUE, VALUES, RandomCommands

from .snapshots import apply, next_deadline_of, rest_of, slices_of

NAMES = [*"abcdef", "list", "hash", "set", "zset", "stream"]
KEYS = [*OTHER_KEYS, *(b"redis/0/" + name.encode() for name in NAMES)]
CONDITIONS = [{"if_mod_rev": 0}, {"if_mod_rev": 1}, {"if_value": b""}, {"prev": True}]


def random_sets(random: Random, store: StateMachine) -> tuple[Any, ...]:
    """Return sets, some with a repeated key or a condition, or the sets that add jobs."""
    if random.random() < 0.2:
        state = encode_state(0, random.choice([0, store.time_ms + 100]))
        ids = random.sample(range(40), 3)
        data = [c.Set(job_key(QUEUE, DATA, job_id), b"job", 0) for job_id in ids]
        return (*data, *(c.Set(job_key(QUEUE, JOBS, job_id), state) for job_id in ids))
    draw = random.sample if random.random() < 0.8 else random.choices
    sets = []
    for key in draw(KEYS, k=random.randint(SEVERAL - 1, 9)):
        options: Any = random.choice(CONDITIONS) if random.random() < 0.04 else {}
        value, ttl_ms = random.choice(VALUES), random.choice([0, 0, 1, 50, 20_000])
        plain = c.Set(key, value, **options)
        sets.append(c.SetExpiring(key, value, ttl_ms, **options) if ttl_ms else plain)
    return tuple(sets)


def random_entries(random: Random, store: StateMachine, count: int) -> Iterator[bytes]:
    """Yield entries of any commands, and between them entries of many sets."""
    source = RandomCommands(random, store)
    yield c.encode_commands([c.RaiseVersion(c.COMMAND_VERSION)], 1)
    for _ in range(count):
        commands = source.entry()
        if random.random() < 0.4:
            sets, key = random_sets(random, store), random.choice(KEYS)
            txn = c.Txn((c.Compare(key, "exists", "=", to=True),), sets, sets[::-1])
            lock = store.find(key)
            fenced = c.Fenced(key, lock.create_rev if lock else 1, txn)
            commands = [random.choice([txn, txn, fenced, c.Group((), sets)])]
            if random.random() < 0.8:  # Open transactions rule out the fast path.
                commands[:0] = map(c.TransactionAbort, store.keyspace.transactions)
        yield c.encode_commands(commands, store.time_ms + random.choice([0, 0, 10, 500]))


def observations(seed: int, count: int = 120) -> Iterator[Any]:
    """Yield all that can be observed of a store after each entry of a random log."""
    random = Random(seed)
    limits = {name: value for name, value in LOWERED_LIMITS.items() if random.random() < 0.3}
    limits |= {"history_changes": random.choice([5, 30]), "history_bytes": 20_000}
    with machine_with(limits) as store:
        keyspace, table = store.keyspace, store.keyspace.table
        table.protect((b"redis/1/",), 100)
        for index, entry in enumerate(random_entries(random, store, count), 1):
            keyspace.new_changes = []
            snapshot = store.begin_snapshot() if index % 5 == 0 else None
            yield store.apply(index, entry), store.digest(), keyspace.new_changes
            yield store.data_bytes, table.volatile_bytes, table.pinned_bytes, table.job_bytes
            yield keyspace.oldest_rev, list(keyspace.history.changes()), keyspace.history.size_bytes
            yield list(keyspace.changed_keys.between(store.store_rev - 3, store.store_rev))
            yield keyspace.jobs.ready(QUEUE, 99), keyspace.jobs.totals(store.time_ms)
            yield next_deadline_of(store), store.expiring_by_database()
            yield snapshot and rest_of(snapshot)
        yield slices_of(store)


@pytest.mark.parametrize("seed", range(5))
def test_sets_in_one_pass_equal_sets_one_by_one(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    together = list(observations(seed))

    monkeypatch.setattr(transactions, "can_share_revision", lambda _ops, _keyspace: False)
    monkeypatch.setattr(transactions, "are_plain", lambda _ops: False)

    for fast, plain in zip(together, observations(seed), strict=True):
        assert fast == plain


@pytest.mark.parametrize("count", [1_000, 1_001, 2_000])
def test_each_set_of_a_long_group_takes_a_revision(count: int) -> None:
    sets = tuple(c.Set(b"%d" % (number % 700), b"v") for number in range(count))
    stores = StateMachine(), StateMachine()

    apply(stores[0], c.Group((), sets))
    apply(stores[1], c.Batch(sets), c.Group((), ()))

    assert stores[0].store_rev == count
    assert stores[0].digest() == stores[1].digest()


@pytest.mark.parametrize(
    ("last", "is_fast"),
    [
        (c.Set(b"old", b"v"), True),
        (c.SetExpiring(b"new", b"v", 5, 0), True),
        (c.Set(b"old", b"v", 0), False),
        (c.Set(b"new", b"v", 1), False),
        (c.Set(b"new", b"v", None, b""), False),
        (c.Set(b"new", b"v", prev=True), False),
        (c.Set(b"0", b"again"), False),
        (c.Delete(b"old"), False),
    ],
)
def test_only_sets_that_cannot_fail_skip_the_staging(last: Any, *, is_fast: bool) -> None:
    store = StateMachine()
    apply(store, c.Set(b"old", b"v"))
    ops = [*(c.Set(b"%d" % number, b"v") for number in range(SEVERAL - 1)), last]

    assert can_share_revision(ops, store.keyspace) == is_fast
    assert not can_share_revision(ops[1:], store.keyspace)
