"""An asyncio watch includes the changes after its creation, also without ``async with``."""

import asyncio

import pytest

from raftcache.client import Forbidden, Unreachable
from tests.support.fake_node import refusal
from tests.support.waiting import BOUND_S, async_wait_until


@pytest.fixture
def kind():
    return "async"


async def queued_write(cache):
    await cache.set("k", "v", wait=False)
    await cache.flush()


async def concurrent_writes(cache):
    await asyncio.gather(cache.set("k", "v"), cache.set("other", "v"))


async def write_in_pipeline(cache):
    async with cache.pipeline() as pipe:
        pipe.set("k", "v")


def is_start(request):
    return request.get("key") == b"\0"


@pytest.mark.parametrize(
    "write", [lambda cache: cache.set("k", "v"), queued_write, concurrent_writes, write_in_pipeline]
)
def test_a_write_waits_until_the_watch_has_started(client, store, write):
    refusals = [refusal("overloaded", retry_after_ms=20)] * 2
    store.refuse = lambda request: refusals.pop() if refusals and is_start(request) else None

    async def main(cache):
        await cache.set("k", "earlier")
        watch = cache.watch("k")
        await write(cache)
        return await watch.next(BOUND_S)

    assert client.run(main(client.inner)).value == b"v"


def test_a_watch_that_was_created_outside_the_loop_starts_before_the_next_call(client, store):
    watch = client.wrap(client.watch("k"))
    assert client.get("k") is None

    store.set(client._prefix + b"k", b"v")

    assert watch.next(BOUND_S).value == b"v"


def test_a_watch_starts_without_any_call(client, store):
    async def main(cache):
        watch = cache.watch("k")
        await async_wait_until(lambda: watch.next_rev)
        store.set(cache._prefix + b"k", b"v")
        return await watch.next(BOUND_S)

    assert client.run(main(client.inner)).value == b"v"


def test_a_write_is_not_sent_if_the_watch_cannot_start_in_time(client, store):
    store.refuse = lambda request: refusal("no_leader") if is_start(request) else None
    watch = client.watch("k")

    with pytest.raises(Unreachable, match=r"was not sent, because <AsyncWatch .* not started"):
        client.set("k", "v", timeout=0.05)
    assert client.status()["ok"]
    assert store.values == {}

    watch.close()
    assert client.set("k", "v")


def test_a_refused_watch_blocks_no_call_and_raises_in_its_iteration(client, store):
    store.refuse = lambda request: refusal("forbidden") if is_start(request) else None
    watch = client.wrap(client.watch("k"))

    assert client.set("k", "v")
    with pytest.raises(Forbidden):
        watch.next(BOUND_S)
