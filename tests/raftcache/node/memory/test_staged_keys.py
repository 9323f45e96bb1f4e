"""Evicting a key that a large transaction has staged frees no memory for that transaction."""

import pytest
from msgspec.structs import force_setattr

from tests.support.memory_store import MemoryStore

CACHE_BYTES = 1_000_000


@pytest.mark.parametrize("last_steps", [["commit"], ["execute", "commit"]])
@pytest.mark.parametrize(("replaced", "error"), [(6, None), (9, "over_quota")])
def test_transaction_that_enlarges_evictable_keys_stays_within_the_cache(
    last_steps, replaced, error
):
    store = MemoryStore()
    force_setattr(store.server.limits, "cache_bytes", CACHE_BYTES)
    force_setattr(store.server.limits, "eviction", "volatile-lru")
    keys = [b"redis/0/%d" % number for number in range(9)]
    for key in keys:
        store.set(key, bytes(100_000), ttl_ms=600_000)
    writes = [{"op": "set", "key": key, "value": bytes(150_000)} for key in keys[:replaced]]
    store.ask("redis_transaction", step="begin", databases=[0])
    store.ask("redis_transaction", step="execute", do=writes)

    for step in last_steps:
        fields = {"do": writes[:1]} if step == "execute" else {}
        assert store.ask("redis_transaction", step=step, **fields).get("error") == error
        assert store.keyspace.data_bytes <= CACHE_BYTES

    assert sorted(store.values) == keys[:replaced]
