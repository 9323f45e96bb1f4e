"""A large transaction's staged data counts towards the limits of the cache and of job databases."""

from typing import get_args

import pytest
from msgspec.structs import force_setattr

from raftcache.settings import Eviction
from raftcache.store.collections.actions import Push
from raftcache.store.state import open_transactions
from tests.support.memory_store import MemoryStore

CACHE_BYTES = 1_000_000
VALUE = bytes(100_000)


def limited(**limits):
    store = MemoryStore()
    for name, value in {"cache_bytes": CACHE_BYTES, "eviction": "none", **limits}.items():
        force_setattr(store.server.limits, name, value)
    store.keyspace.table.protect(tuple(map(str.encode, limits.get("never_evict", ()))), 1)
    return store


def transact(store, chunks, *, reserves=0):
    """Return the first refusal of a transaction, or the reply to its commit."""
    steps = [{"step": "execute", "do": chunk} for chunk in chunks]
    steps += [{"step": "reserve"}] * reserves
    for step in ({"step": "begin", "databases": [15]}, *steps, {"step": "commit"}):
        reply = store.ask("redis_transaction", **step)
        assert store.keyspace.data_bytes <= CACHE_BYTES
        if not reply["ok"]:
            store.ask("redis_transaction", step="abort")
            break
    return reply


def put(number):
    return {"op": "set", "key": b"redis/15/%d" % number, "value": VALUE}


@pytest.mark.parametrize(
    ("limits", "fitting"), [({}, 9), ({"never_evict": ("redis/15/",), "max_job_percent": 50}, 4)]
)
@pytest.mark.parametrize("excess", [1, 2])
def test_transaction_beyond_the_limit_is_refused_and_leaves_nothing(limits, fitting, excess):
    store = limited(**limits)

    assert transact(store, [[put(n)] for n in range(fitting + excess)])["error"] == "over_quota"
    assert store.keyspace.data_bytes == 0
    assert transact(store, [[put(n)] for n in range(fitting)])["ok"]


def test_transaction_in_a_full_cache_uses_the_memory_that_it_frees():
    store = limited()
    transact(store, [[put(n)] for n in range(9)])
    moves = [[put(n + 10), {"op": "delete", "key": put(n)["key"]}] for n in range(9)]

    assert transact(store, moves)["ok"]


@pytest.mark.parametrize("database", [0, 15])
def test_other_keys_are_evicted_for_the_staged_data(database):
    store = limited(eviction="volatile-lru")
    for n in range(9):
        store.set(b"redis/%d/old%d" % (database, n), VALUE, ttl_ms=600_000)

    assert transact(store, [[put(n)] for n in range(6)])["ok"]
    assert {put(n)["key"] for n in range(6)} < set(store.values)


def delete(number):
    return {"op": "delete", "key": put(number)["key"]}


def push(number):
    return {"op": "collection", "key": put(number)["key"], "type": "list", "action": Push([VALUE])}


JOBS = {"never_evict": ("redis/15/",), "max_job_percent": 50}


@pytest.mark.slow
@pytest.mark.parametrize("reserves", [0, 2])
@pytest.mark.parametrize("add", [put, push])
@pytest.mark.parametrize("order", [1, -1], ids=["deletes last", "deletes first"])
@pytest.mark.parametrize("jobs", [{}, JOBS], ids=["cache", "job database"])
@pytest.mark.parametrize("eviction", get_args(Eviction))
def test_swap_in_a_full_cache_works_in_any_order_and_evicts_nothing(
    eviction, jobs, order, add, reserves
):
    store = limited(eviction=eviction, **jobs)
    transact(store, [[add(n)] for n in range(10, 14)])
    bystanders = {b"redis/0/%d" % n for n in range(5)}
    for key in bystanders:
        store.set(key, VALUE, ttl_ms=600_000)
    chunks = [[add(n)] for n in range(20, 24)] + [[delete(n)] for n in range(10, 14)]

    assert transact(store, chunks[::order], reserves=reserves)["ok"]

    assert all(map(store.keyspace.has, bystanders | {put(n)["key"] for n in range(20, 24)}))


@pytest.mark.parametrize("limits", [{}, JOBS], ids=["cache", "job database"])
@pytest.mark.parametrize("add", [put, push])
def test_chunks_reserve_what_exceeds_the_extra_memory_of_a_transaction(monkeypatch, add, limits):
    monkeypatch.setattr(open_transactions, "WRITTEN_BYTES_MAX", 250_000)
    store = limited(**limits)
    store.ask("redis_transaction", step="begin", databases=[15])
    staged = 0

    while (reply := store.ask("redis_transaction", step="execute", do=[add(staged)]))["ok"]:
        assert staged * len(VALUE) - store.keyspace.data_bytes <= 250_000
        staged += 1

    assert (reply["error"], staged) == ("over_quota", 8 if limits else 13)


def test_each_reservation_evicts_a_part_and_the_commit_evicts_nothing(monkeypatch):
    monkeypatch.setattr(open_transactions, "RESERVATION_BYTES", 201_000)
    store = limited(eviction="allkeys-lru")
    for n in range(9):
        store.set(b"redis/0/%d" % n, VALUE)
    store.ask("redis_transaction", step="begin", databases=[15])
    for n in range(6):
        store.ask("redis_transaction", step="execute", do=[put(n)])

    steps = [
        (store.ask("redis_transaction", step=step)["succeeded"], len(store.keyspace))
        for step in ("reserve", "reserve", "reserve", "commit")
    ]

    assert steps == [(False, 7), (False, 5), (True, 3), (True, 9)]
