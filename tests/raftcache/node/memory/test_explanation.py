"""The explanation of a full cache."""

import pytest

from raftcache.node.memory.explanation import explain_full_cache, explain_job_share
from raftcache.settings import Limits
from tests.raftcache.store.elements import Store


def keyspace_with(key):
    """Return keys among which only an evictable key is larger than this key."""
    store = Store()
    store(op="set", key=b"redis/15/small", value=b"")
    store(op="set", key=b"evictable", value=bytes(200_000), ttl_ms=60_000)
    store(op="set", key=key, value=bytes(102_400))
    keyspace = store.machine.keyspace
    keyspace.table.protect((b"redis/1/", b"redis/15/", b"sessions/"), 10)
    return keyspace


@pytest.mark.parametrize(
    ("key", "eviction", "cause", "advice"),
    [
        (b"redis/15/job", "volatile-lru", "job database 15 take 100", "Start more workers"),
        (b"redis/1/job", "allkeys-lru", "job database 1 take 100", "Start more workers"),
        (b"job~pinned", "volatile-lru", "(*~pinned) take 100", "Start more workers"),
        (b"sessions/1", "volatile-lru", "cache.never_evict take 100", "Delete keys, or raise"),
        (b"page", "volatile-lru", "without a time to live take 100", "Delete keys, give them a"),
        (b"page", "none", "not evicted take 295", "Delete keys, change cache.eviction"),
    ],
)
def test_a_full_cache_has_its_largest_cause_and_the_remedy(key, eviction, cause, advice):
    limits = Limits(cache_bytes=1 << 20, eviction=eviction)

    problem, remedy = explain_full_cache(keyspace_with(key), limits).split(". ")

    assert problem.startswith("the cache is full: ")
    assert problem.endswith(" of 1MiB")
    assert cause in problem
    assert remedy.startswith(advice)


@pytest.mark.parametrize("database", [1, 15])
def test_the_largest_job_database_is_named(database):
    keyspace = keyspace_with(b"redis/%d/job" % database)

    problem, remedy = explain_job_share(keyspace, Limits()).split(". ")

    assert problem.startswith(f"database {database} takes 100")
    assert "cache.max_job_percent" in remedy
