"""A large transaction's staged data counts towards the limits of the cache and of job databases."""

import pytest
from msgspec.structs import force_setattr

from tests.support.memory_store import MemoryStore

CACHE_BYTES = 1_000_000
VALUE = bytes(100_000)


def limited(**limits):
    store = MemoryStore()
    for name, value in {"cache_bytes": CACHE_BYTES, "eviction": "none", **limits}.items():
        force_setattr(store.server.limits, name, value)
    store.keyspace.table.protect(tuple(map(str.encode, limits.get("never_evict", ()))), 1)
    return store


def transact(store, chunks):
    """Return the first refusal of a transaction, or the reply to its commit."""
    steps = [{"step": "execute", "do": chunk} for chunk in chunks]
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
    assert {put(n)["key"] for n in range(6)} < {*store.values}
