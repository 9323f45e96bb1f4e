"""Evicting a key that a large transaction has staged frees no memory for that transaction."""

from random import Random

import pytest
from msgspec.structs import force_setattr

from raftcache.node.memory.staged_keys import StagedKeys
from tests.support.effort import scaled
from tests.support.memory_store import MemoryStore

CACHE_BYTES = 1_000_000


@pytest.mark.parametrize("last_steps", [["commit"], ["reserve", "commit"]])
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
        assert store.ask("redis_transaction", step=step).get("error") == error
        assert store.keyspace.data_bytes <= CACHE_BYTES

    assert sorted(store.values) == keys[:replaced]


@pytest.mark.parametrize("seed", range(scaled(3)))
@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lfu"])
def test_totals_follow_every_change_and_agree_with_those_of_a_new_leader(policy, seed):
    store, draw = MemoryStore(), Random(seed)
    force_setattr(store.server.limits, "eviction", policy)
    keys = [b"redis/%d/%d" % (database, number) for database in (0, 1) for number in range(30)]
    for key in keys[::2]:
        store.set(key, bytes(draw.randrange(100)), ttl_ms=draw.choice([10, 30, 600_000]))
    for key in keys[1::4]:
        store.set(key, b"lasting")
    store.ask("redis_transaction", step="begin", databases=[0])
    evictable = store.server.maintenance.usage.evictable
    evictable.staged_by(0).index_unstaged(evictable.lists()[0])

    for _ in range(60):
        write = draw.choice([{"op": "set", "value": b"new"}, {"op": "delete"}])
        store.ask(
            "redis_transaction", step="execute", do=[{**write, "key": draw.choice(keys[:30])}]
        )
        store.set(draw.choice(keys[30:]), b"", ttl_ms=draw.choice([1, 600_000]))
        store.set(b"other", b"")

        staged = evictable.staged_by(0)
        sizes = {key: size for _, size, key in evictable.summarize([*keys, b"other"])}
        others = sorted(sizes.keys() - staged.transaction.staged)
        assert list(staged.unstaged) == others
        assert staged.size_bytes == sum(sizes.values()) - sum(map(sizes.get, others))
        inherited = StagedKeys(staged.transaction, evictable.summarize)
        inherited.update()
        assert inherited.sizes == staged.sizes

    store.ask("redis_transaction", step="abort")
    assert evictable.staged_by(0) is None
