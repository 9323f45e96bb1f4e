"""The explanation of a full cache."""

import pytest

from raftcache.node.memory.explanation import explain_full_cache
from raftcache.settings import Limits
from tests.raftcache.store.elements import Store


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        (b"redis/15/job", "Start more workers"),
        (b"job~pinned", "Start more workers"),
        (b"sessions/1", "Delete keys, or raise"),
        (b"page", "Delete keys, give them a time to live"),
    ],
)
def test_the_advice_fits_the_largest_part_of_the_data(key, advice):
    store = Store()
    store(op="set", key=b"redis/15/small", value=b"")
    store(op="set", key=key, value=bytes(100_000))
    keyspace = store.machine.keyspace
    keyspace.table.protect((b"redis/15/", b"sessions/"), 10)

    sentences = explain_full_cache(keyspace, Limits(cache_bytes=1 << 20)).split(". ")

    assert sentences[0] == "the cache is full (cache.max_bytes: 1MiB)"
    assert sentences[-1].startswith(advice)
