"""The client beside debuggers, subclasses, anyio and the Redis gateway."""

import inspect

import anyio
import pytest

from raftcache import AsyncClient, Client, Undecodable
from raftcache.client.fixture_client import fixture
from raftcache.common.formats import redis_databases
from raftcache.operations import HELD_PREFIX
from tests.support.memory_node import serving
from tests.support.waiting import BOUND_S


def test_every_listed_attribute_of_a_namespace_can_be_read(client):
    namespace = client.inner.namespace("a/")

    assert [name for name in dir(namespace) if not hasattr(namespace, name)] == []


@pytest.mark.parametrize("has_fixture", [False, True])
@pytest.mark.parametrize("base", [Client, AsyncClient])
def test_local_returns_the_subclass(base, has_fixture, dead_endpoint, monkeypatch):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", dead_endpoint)
    monkeypatch.setattr(fixture, "is_loaded", has_fixture)
    subclass = type("Subclass", (base,), {})

    first = subclass.local()
    clients = [first, first.local(), first.namespace("a/").local()]

    assert [isinstance(made, subclass) for made in clients] == [True, True, False]
    for made in clients:
        if inspect.iscoroutinefunction(base.close):
            anyio.run(made.close)
        else:
            made.close()


def test_a_cancel_scope_around_the_client_releases_locks_and_jobs(store):
    async def work(endpoint):
        with anyio.CancelScope() as scope:
            async with AsyncClient(endpoint, timeout=BOUND_S, session_ttl=600) as cache:
                await cache.queue("mail").put("job")
                async with cache.lock("nightly"), await cache.queue("mail").get():
                    scope.cancel()
                    await anyio.sleep_forever()
        return scope.cancelled_caught

    with serving(store) as nodes, Client(nodes[0].endpoint, timeout=BOUND_S) as other:
        assert anyio.run(work, nodes[0].endpoint)
        with (
            other.lock("nightly", timeout=BOUND_S),
            other.queue("mail").get(timeout=BOUND_S) as job,
        ):
            assert job.value == b"job"


@pytest.mark.parametrize(
    "key",
    [
        redis_databases.NOTIFICATION_FLAGS_KEY,
        redis_databases.RECEIPTS_PREFIX + b"a",
        redis_databases.RESERVES_PREFIX + b"a",
        HELD_PREFIX + b"a",
        b"chaos-play/0a/register/1",
        b"redis/0/chaos-play/0a/register/1",
    ],
)
def test_readers_skip_the_keys_of_the_redis_interface_and_of_plays(store, key):
    with serving(store) as nodes, Client(nodes[0].endpoint, codec="json", timeout=BOUND_S) as cache:
        watch = cache.watch(prefix="")
        store.set(key, b"KEA")
        cache.set("own", 1)

        assert [item.key for item in cache.items()] == [b"own"]
        assert next(watch).key == b"own"
        store.set(b"redis/0/a", b"KEA")
        with pytest.raises(Undecodable):
            list(cache.items())


def test_a_watch_skips_a_key_of_a_play_whose_previous_value_is_undecodable(store):
    with serving(store) as nodes, Client(nodes[0].endpoint, codec="json", timeout=BOUND_S) as cache:
        watch = cache.watch(prefix="", prev=True)
        store.set(b"chaos-play/0a/edited/1", b"05")
        store.set(b"chaos-play/0a/edited/1", b"5")
        cache.set("own", 1)

        assert next(watch).key == b"own"
