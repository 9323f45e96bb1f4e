"""A bulk write that is larger than the cache evicts its own keys if the policy allows that."""

import pytest
from msgspec.structs import force_setattr

from raftcache.gateway.redis.chunking import key_writes, large_transactions
from tests.support.redis_cluster import JOBS, Cluster, run

KEYS = 300
MSET = "MSET " + " ".join(f"{number} {'v' * 200}" for number in range(KEYS))


def set_many(expiring):
    """Return the transaction of Django's ``set_many``, in which ``expiring`` keys get a TTL."""
    return "; ".join(["MULTI", MSET, *(f"EXPIRE {key} 600" for key in range(expiring)), "EXEC"])


@pytest.fixture(autouse=True)
def _small_requests(monkeypatch):
    monkeypatch.setattr(large_transactions, "REQUEST_WORK_MAX", 100)
    for module in (large_transactions, key_writes):
        monkeypatch.setattr(module, "CHUNK_BYTES_MAX", 4_000)


def write(text, eviction, database=0, setting="split"):
    """Run commands on a small cache, and return the last reply and the stored keys."""
    with Cluster(large_transactions=setting) as cluster:
        force_setattr(cluster.store.server.limits, "cache_bytes", 50_000)
        force_setattr(cluster.store.server.limits, "eviction", eviction)
        reply = run(cluster.connect(database), text)[-1]
        assert not cluster.store.keyspace.transactions, "the next write needs the memory"
        return reply, cluster.names


@pytest.mark.parametrize(
    ("text", "eviction"),
    [(MSET, "allkeys-lru"), (set_many(0), "allkeys-lfu"), (set_many(KEYS), "volatile-lru")],
    ids=["MSET", "EXEC", "EXEC with deadlines"],
)
def test_evictable_keys_are_written_key_by_key(text, eviction):
    reply, names = write(text, eviction)

    assert b"-" not in reply
    assert str(KEYS - 1) in names
    assert len(names) < KEYS


REFUSED = {
    "no deadlines": (MSET, "volatile-lru"),
    "one key without a deadline": (set_many(KEYS - 1), "volatile-lru"),
    "no eviction": (set_many(KEYS), "none"),
    "job database": (MSET, "allkeys-lru", JOBS),
    "no splitting": (set_many(KEYS), "allkeys-lru", 0, "refuse"),
    "dependent command": (f"MULTI; {MSET}; INCR n; EXEC", "allkeys-lru"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_other_writes_change_nothing(case):
    reply, names = write(*REFUSED[case])

    assert reply.startswith(b"-OOM")
    assert names == []
