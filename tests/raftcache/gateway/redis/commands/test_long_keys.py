"""Keys of 2 KiB, and keys that are too long to exist."""

import pytest
import redis

from raftcache import Client
from tests.support.lua import needs_lua
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S


@pytest.fixture
def r():
    with MemoryNode() as node, RedisGateway([node.endpoint]) as running:
        with Client([node.endpoint], timeout=BOUND_S) as native:
            native.session()
        with redis.Redis.from_url(f"{running.redis_url}/15", socket_timeout=BOUND_S) as client:
            yield client


def assert_is_a_miss(r, key):
    r.mset({"a": 1, "b": 2})
    assert (r.get(key), r.mget("a", key, "b")) == (None, [b"1", None, b"2"])
    assert (r.exists(key, "a"), r.touch(key, "a"), r.delete(key, "b")) == (1, 1, 1)
    assert (r.ttl(key), r.expire(key, 9), r.persist(key)) == (-2, False, False)
    assert (r.type(key), r.strlen(key), r.getrange(key, 0, 1)) == (b"none", 0, b"")
    assert (r.getdel(key), r.getex(key, ex=9)) == (None, None)
    assert r.pipeline().get(key).delete(key).incr("a").execute() == [None, 0, 2]


@pytest.mark.slow
@needs_lua
def test_a_key_of_2_kib_works(r):
    key, other = b"k" * 2_048, b"o" * 2_048

    assert (r.set(key, 1, ex=60), r.incr(key), r.copy(key, other)) == (True, 2, True)
    assert r.eval("return redis.call('incr', KEYS[1])", 1, other) == 3
    assert r.keys() == list(r.scan_iter(count=1)) == [key, other]
    assert r.mget(key, other) == [b"2", b"3"]


@pytest.mark.slow
@pytest.mark.parametrize("length", [2_296, 100_000])
@needs_lua
def test_a_key_that_is_too_long_is_a_miss(r, length):
    key = b"k" * length

    assert_is_a_miss(r, key)
    assert r.eval("return redis.call('mget', KEYS[1], 'a')", 1, key) == [None, b"2"]
    assert (r.move(key, 10), r.copy(key, "c")) == (False, False)
    assert r.transaction(lambda pipeline: pipeline.multi() or pipeline.incr("a"), key) == [3]
    assert r.eval("return redis.call('del', KEYS[1], 'a')", 1, key) == 1
    with pytest.raises(redis.ResponseError, match="no such key"):
        r.rename(key, "c")
    for write in (r.set, r.incr, r.append):
        with pytest.raises(redis.ResponseError, match="the limit is 2295"):
            write(key, 1)
