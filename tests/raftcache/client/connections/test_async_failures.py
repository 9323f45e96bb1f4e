"""Concurrent calls of the asyncio client when nodes stall or die, or the calls are cancelled."""

import asyncio
from typing import Any

import pytest

from raftcache.client import (
    AsyncClient,
    OutcomeUnknown,
    Set,
    Timeout,
    Unreachable,
)
from tests.raftcache.client.scripted import ask
from tests.support.fake_node import FakeNode, Fields, Request, found
from tests.support.node_scripts import (
    always,
    never,
)
from tests.support.waiting import async_wait_until


def test_call_keeps_its_own_timeout_while_another_opens_the_session():
    async def main(node: FakeNode) -> None:
        async with AsyncClient(node.endpoint) as client:
            patient = asyncio.create_task(client.set("k", "v", timeout=1_000))
            await async_wait_until(lambda: node.requests)
            with pytest.raises(Unreachable, match="nothing was changed"):
                await client.session(timeout=0.01)
            with pytest.raises(Unreachable, match="nothing was changed"):
                await client.txn([], [Set("k", "w")], timeout=0.01)
            assert not patient.done()
            patient.cancel()

    with FakeNode(never) as node:
        asyncio.run(main(node))


def test_lost_connection_makes_writes_unknown_and_retries_reads_elsewhere():
    def dies_of_the_tenth(node: FakeNode, _request: Request) -> None:
        if len(node.requests) == 10:
            node.die()

    async def main(client: AsyncClient) -> list[Any]:
        return await asyncio.gather(
            *(client.incr(f"n{n}") for n in range(5)),
            *(client.get(f"k{n}") for n in range(5)),
            return_exceptions=True,
        )

    with FakeNode(dies_of_the_tenth) as first, FakeNode(always(found(b"v"))) as second:
        outcomes = ask(first, second, what=main)

    assert [type(outcome) for outcome in outcomes[:5]] == [OutcomeUnknown] * 5
    assert outcomes[5:] == [b"v"] * 5
    assert {request["op"] for request in second.requests} == {"get"}


def test_after_a_timeout_pending_calls_finish_and_new_ones_use_a_new_connection():
    connections = {}

    def script(node: FakeNode, request: Request) -> Fields | None:
        connections[request["key"]] = node._envelope[0]
        if request["key"] != b"after":
            return None
        node.answer_late({"mod_rev": 7})
        return {"mod_rev": 8}

    async def main(client: AsyncClient) -> None:
        patient = asyncio.create_task(client.set("patient", "v"))
        with pytest.raises(Timeout):
            await client.set("brief", "v", timeout=0.1)
        [old] = client._transport._retired
        assert await client.set("after", "v") == 8
        assert await patient == 7
        assert old.closed

    with FakeNode(script) as node:
        ask(node, what=main)

    assert connections[b"patient"] == connections[b"brief"] != connections[b"after"]


async def time_out(client: AsyncClient, key: str) -> None:
    """Let a call time out. On a busy host, some attempts fail to connect in time instead."""

    async def has_timed_out():
        with pytest.raises((Timeout, Unreachable)) as caught:
            await client.set(key, "v", timeout=0.02)
        return isinstance(caught.value, Timeout)

    await async_wait_until(has_timed_out)


def test_connections_kept_for_late_replies_are_limited():
    async def main(client: AsyncClient) -> int:
        patient = []
        most = 0
        for number in range(12):
            patient.append(asyncio.create_task(client.set(f"p{number}", "v")))
            await time_out(client, f"b{number}")
            client._routing._health.clear()
            most = max(most, len(client._transport._retired))
        done = [task for task in patient if task.done()]
        assert [type(task.exception()) for task in done] == [OutcomeUnknown] * len(done)
        for task in patient:
            task.cancel()
        return most

    with FakeNode(never) as node:
        assert ask(node, what=main, timeout=60) == 8


# Cancelling and closing


def test_call_cancelled_before_sending_is_never_sent():
    async def main(client: AsyncClient) -> None:
        task = asyncio.create_task(client.set("never", "v"))
        await asyncio.sleep(0)
        task.cancel()
        assert await client.get("k") == b"v"

    with FakeNode(always(found(b"v"))) as node:
        ask(node, what=main)

    assert [request["op"] for request in node.requests] == ["get"]


def test_reply_to_a_cancelled_call_is_not_matched_to_another_call():
    def script(node: FakeNode, request: Request) -> Fields | None:
        if request["key"] == b"first":
            return None
        node.answer_late(found(b"of the first"))
        return found(b"of the second")

    async def main(client: AsyncClient) -> None:
        task = asyncio.create_task(client.get("first"))
        await async_wait_until(lambda: len(node.requests) == 1)
        task.cancel()
        assert await client.get("second") == b"of the second"

    with FakeNode(script) as node:
        ask(node, what=main)


def test_close_fails_in_flight_writes_as_unknown_and_reads_as_closed():
    async def main(client: AsyncClient) -> None:
        calls = [
            asyncio.create_task(client.set("k", "v")),
            asyncio.create_task(client.get("k")),
        ]
        await async_wait_until(lambda: len(node.requests) == 2)
        await client.close()
        await client.close()
        write, read = await asyncio.gather(*calls, return_exceptions=True)
        assert isinstance(write, OutcomeUnknown)
        assert isinstance(read, ValueError)
        with pytest.raises(ValueError, match="closed"):
            await client.get("k")

    with FakeNode(never) as node:
        ask(node, what=main)


def test_use_from_another_running_event_loop_is_refused():
    with FakeNode(always(found(b"v"))) as node:
        client = AsyncClient(node.endpoint)

        async def main() -> None:
            await client.get("k")
            await asyncio.to_thread(_use_in_another_loop, client)
            assert await client.get("k") == b"v"
            await client.close()

        asyncio.run(main())


def _use_in_another_loop(client: AsyncClient) -> None:
    with pytest.raises(RuntimeError, match="one event loop"):
        asyncio.run(client.get("k"))
