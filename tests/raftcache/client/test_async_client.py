"""Concurrent calls of the asyncio client, against scripted nodes."""

import asyncio
import inspect

import pytest

from raftcache.client import AsyncClient, Client
from tests.support.effort import scaled
from tests.support.fake_node import FakeNode, Fields, Request, found

from .scripted import ask


def methods(kind: type) -> dict[str, list[str]]:
    """Return the public methods of a client and the names of their parameters."""
    return {
        name: list(inspect.signature(method).parameters)
        for name, method in inspect.getmembers(kind)
        if not name.startswith("_") and callable(method)
    }


@pytest.mark.completeness
def test_both_clients_have_the_same_methods_with_the_same_parameters():
    assert methods(AsyncClient) == methods(Client)


def test_out_of_order_replies_are_matched_to_their_calls():
    connections = set()

    def reverse_each_ten(node: FakeNode, request: Request) -> Fields | None:
        connections.add(node._envelope[0])
        if len(node._waiting) < 9:
            return None
        waiting, node._waiting = node._waiting, []
        for envelope, earlier in reversed(waiting):
            node._reply(envelope, earlier, found(earlier["key"]))
        return found(request["key"])

    async def all_at_once(client: AsyncClient) -> list[bytes | None]:
        return await asyncio.gather(*(client.get(f"k{n}") for n in range(100)))

    with FakeNode(reverse_each_ten) as node:
        answers = ask(node, what=all_at_once)

    assert answers == [f"k{n}".encode() for n in range(100)]
    assert len(connections) == 1


def test_concurrent_calls_miss_no_socket_notification():
    """The descriptor signals only changes, so a call would hang after a missed signal."""
    calls = scaled(40)

    async def many(client: AsyncClient) -> int:
        async def one(number: int) -> int:
            keys = [f"{number}-{turn}".encode() for turn in range(calls)]
            return sum([await client.get(key) == key for key in keys])

        return sum(await asyncio.gather(*(one(number) for number in range(100))))

    with FakeNode(lambda _, request: found(request["key"])) as node:
        assert ask(node, what=many, timeout=60) == 100 * calls


def test_slow_call_does_not_block_other_calls():
    def script(_node: FakeNode, request: Request) -> Fields | None:
        return None if request["key"] == b"slow" else found(b"v")

    async def main(client: AsyncClient) -> None:
        slow = asyncio.create_task(client.set("slow", "v"))
        assert await client.get("quick") == b"v"
        assert not slow.done()
        slow.cancel()

    with FakeNode(script) as node:
        ask(node, what=main)
