"""An asyncio client that is used in one event loop after the other."""

import asyncio
from typing import Any

import pytest

from raftcache.client import AsyncClient, State
from raftcache.client.recipes import AsyncLock
from tests.support.fake_node import Request, refusal
from tests.support.memory_node import serving
from tests.support.waiting import async_wait_until


def test_a_client_continues_in_the_next_loop(store):
    states = []
    with serving(store) as nodes:
        client = AsyncClient([nodes[0].endpoint], timeout=60)
        client.add_listener(states.append)
        lock = AsyncLock(client, "l")

        asyncio.run(client.set("k", "v", bind=True))
        held = asyncio.run(lock.acquire())
        assert asyncio.run(client.get("k")) == b"v"
        assert held is not None
        assert not held.lost
        asyncio.run(lock.release())
        assert asyncio.run(client.incr("n")) == 1
        asyncio.run(client.close())
    assert states == [State.CONNECTED]
    assert store.values.keys() == {b"n"}
    assert store.ops().count("session_open") == store.ops().count("session_close") == 1


def test_calls_abandoned_in_a_closed_loop_do_not_break_the_client(store):
    """The loop is closed without cancelling its tasks, unlike in ``asyncio.run``."""
    store.trouble = lambda _node, request: request.get("key") == b"slow"
    with serving(store) as nodes:
        client = AsyncClient([nodes[0].endpoint], timeout=60)
        loop = asyncio.new_event_loop()
        loop.run_until_complete(client.get("k"))
        loop.set_exception_handler(lambda *_: None)  # a pending task is reported
        task = loop.create_task(client.get("slow"))
        loop.run_until_complete(async_wait_until(lambda: store.requests[-1]["key"] == b"slow"))
        loop.close()

        asyncio.run(client.set("k", "v"))
        assert asyncio.run(client.get("k")) == b"v"
        asyncio.run(client.close())
        assert not task.done()


def test_pending_release_is_completed_in_the_next_loop(store):
    def refuse(request: Request) -> Any:
        is_release = any(op["op"] == "delete" for op in request.get("ops", ()))
        return refusal("bad_request") if is_release else None

    async def hold(client: AsyncClient) -> None:
        async with AsyncLock(client, "l"):
            raise ZeroDivisionError

    async def wait() -> None:
        await client.get("k")
        await async_wait_until(lambda: not store.values)

    with serving(store) as nodes:
        client = AsyncClient([nodes[0].endpoint], timeout=60)
        store.refuse = refuse
        with pytest.raises(ZeroDivisionError):
            asyncio.run(hold(client))
        assert store.values
        store.refuse = lambda _request: None
        asyncio.run(wait())
        asyncio.run(client.close())


def test_a_watch_can_be_the_first_call_in_a_loop(store):
    with serving(store) as nodes:
        client = AsyncClient([nodes[0].endpoint], timeout=60)

        async def watch() -> bytes | None:
            async with client.watch("k", from_rev=1) as events:
                event = await events.next()
            assert event is not None
            return event.value

        asyncio.run(client.set("k", "v"))
        assert [asyncio.run(watch()) for _ in range(2)] == [b"v", b"v"]
        asyncio.run(client.close())


def test_a_closed_client_opens_again_in_a_block(store):
    async def lifespan(client: AsyncClient) -> int:
        async with client:
            return await client.incr("n")

    with serving(store) as nodes:
        client = AsyncClient([nodes[0].endpoint], timeout=60)
        assert [asyncio.run(lifespan(client)) for _ in range(3)] == [1, 2, 3]
        with pytest.raises(ValueError, match="closed; an `async with` block opens it again"):
            asyncio.run(client.get("k"))
    assert store.ops().count("session_close") == 3
