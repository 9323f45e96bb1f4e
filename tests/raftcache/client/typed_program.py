"""A program of a user, for type checkers: it is never run."""

from datetime import timedelta
from typing import Any, assert_type

from raftcache import AsyncClient, Client
from raftcache.client import (
    AsyncNearCache,
    Codec,
    NearCache,
    Page,
    Record,
    TxnResult,
    Written,
    connect,
)
from raftcache.client.recipes import (
    AsyncJob,
    AsyncWorkQueue,
    FailedJob,
    Held,
    Job,
    WorkQueue,
    async_cached,
    cached,
)

NODE = "tcp://127.0.0.1:1"
NUMBERS = Codec(lambda number: b"%d" % number, int)


def constructors() -> None:
    assert_type(connect(NODE), Client[bytes])
    assert_type(Client(NODE, codec="str"), Client[str])
    assert_type(Client(NODE, codec="json"), Client[Any])
    assert_type(Client(NODE, codec=NUMBERS), Client[int])
    assert_type(Client.local(), Client[bytes])
    assert_type(Client.local(codec="str", timeout=1), Client[str])
    assert_type(AsyncClient(NODE), AsyncClient[bytes])
    assert_type(AsyncClient(NODE, codec="str"), AsyncClient[str])
    assert_type(AsyncClient.local("folder", codec=NUMBERS), AsyncClient[int])


def default_codec(cache: Client) -> None:
    assert_type(cache.get("k"), bytes | None)
    assert_type(cache.set("k", "v", ttl=1.5), int)


def blocking(cache: Client[int]) -> None:
    assert_type(cache.get("k"), int | None)
    assert_type(cache.get("k", ""), int | str)
    assert_type(cache["k"], int)
    assert_type(cache.get_record("k"), Record[int] | None)
    assert_type(cache.get_many(["k"]), dict[str, int])
    assert_type(cache.get_or_set("k", lambda: 1), int)
    assert_type(cache.update("k", lambda old: old + 1), int)
    assert_type(cache.namespace("n/").get("k"), int | None)
    assert_type(cache.namespace("n/", "str").get("k"), str | None)
    for item in cache.items(as_str=True):
        assert_type(item.key, str)
        assert_type(item.value, int)
    assert_type(next(cache.items()).value, int)
    assert_type(next(cache.keys(as_str=True)), str)
    for event in cache.watch(prefix="k"):
        assert_type(event.value, int | None)
    with cache.pipeline() as pipe:
        assert_type(pipe.get("k").result(), int | None)
        assert_type(pipe.incr("k").result(), int)
    with cache.lock("name") as held:
        assert_type(held, Held)
    with NearCache(cache, "k") as near:
        assert_type(near.get("k"), int | None)
        assert_type(near.set("k", 1, ttl=timedelta(hours=1)), int)
        assert_type(near.update("k", lambda old: old + 1), int)


async def awaited(cache: AsyncClient[int]) -> None:
    assert_type(await cache.get("k"), int | None)
    assert_type(await cache.get("k", ""), int | str)
    assert_type(await cache.get_record("k"), Record[int] | None)
    assert_type(await cache.get_many(["k"]), dict[str, int])
    assert_type(await cache.set("k", 1), int)
    assert_type(await cache.write("k", 1, if_value=0), Written)
    assert_type(await cache.cas("k", 1, if_value=0), int | None)
    assert_type(await cache.add("k", 1), bool)
    assert_type(await cache.delete("k", if_value=1), bool)
    assert_type(await cache.range("k"), Page[int])
    assert_type(await cache.txn(), TxnResult)
    assert_type(await cache.namespace("n/", "str").get("k"), str | None)
    async for key in cache.keys():
        assert_type(key, bytes)
    async for item in cache.items(as_str=True):
        assert_type(item.key, str)
        assert_type(item.value, int)
    async for event in cache.watch("k"):
        assert_type(event.value, int | None)
    async with AsyncNearCache(cache, "k") as near:
        assert_type(await near.get("k"), int | None)
        assert_type(await near.set("k", 1), int)
        assert_type(await near.update("k", lambda old: old + 1), int)


async def queues(cache: Client[int], async_cache: AsyncClient[str]) -> None:
    assert_type(WorkQueue(cache, "name").get(), Job[int])
    assert_type(cache.queue("name").get(timeout=1), Job[int] | None)
    assert_type(cache.queue("name").failed(), list[FailedJob[int]])
    for job in cache.queue("name"):
        assert_type(job.value, int)
    assert_type(await AsyncWorkQueue(async_cache, "name").get(), AsyncJob[str])
    async with await async_cache.queue("name").get() as async_job:
        assert_type(async_job.value, str)


async def functions(cache: Client[int], async_cache: AsyncClient[str]) -> None:
    @cached(cache, ttl=1)
    def square(number: int) -> float:
        return number**2

    @async_cached(async_cache, ttl=1)
    async def cube(number: int) -> float:
        return number**3

    assert_type(square(1), float)
    assert_type(await cube(1), float)
