"""Direct calls of both clients have the results, errors and effects of the general path."""

import asyncio
from operator import methodcaller

import pytest

from raftcache.client import Client, RequestError
from raftcache.client.connections.asyncio.direct_calls import AsyncDirectCalls
from raftcache.client.connections.blocking.direct_calls import Driver
from tests.raftcache.client.scripted import ask
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

CALLS = [
    methodcaller("set", "a", "text"),
    methodcaller("get", "a"),
    methodcaller("get", "missing"),
    methodcaller("incr", "a"),
    methodcaller("incr", "n"),
    methodcaller("set", "b", "text", ttl=900),
    methodcaller("delete", "a"),
    methodcaller("delete", "a"),
]


def blocking_results(node, exactly_once):
    def result_of(call, client):
        try:
            return call(client)
        except RequestError as error:
            return type(error), error.applied

    with Client([node.endpoint], timeout=BOUND_S, exactly_once=exactly_once) as client:
        return [result_of(call, client) for call in CALLS]


def asyncio_results(node, exactly_once):
    async def result_of(call, client):
        await asyncio.sleep(0.001)  # until the loop has nothing else to do
        try:
            return await call(client)
        except RequestError as error:
            return type(error), error.applied

    async def main(client):
        return [await result_of(call, client) for call in CALLS]

    return ask(node, what=main, coalesce=True, exactly_once=exactly_once)


@pytest.mark.parametrize("exactly_once", [True, False])
@pytest.mark.parametrize(
    ("results", "sender"), [(blocking_results, Driver), (asyncio_results, AsyncDirectCalls)]
)
def test_direct_calls_equal_the_general_path(monkeypatch, results, sender, exactly_once):
    def outcome():
        with MemoryNode() as node:
            return results(node, exactly_once), {**node.store.values}

    direct = outcome()
    declined = []
    monkeypatch.setattr(sender, "send", lambda _self, spec, *_: declined.append(spec.op))

    assert outcome() == direct
    assert set(declined) >= {"get", "set", "incr", "delete"}
