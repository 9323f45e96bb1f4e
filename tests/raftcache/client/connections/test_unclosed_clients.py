"""Clients that are dropped without being closed release everything, with a warning."""

import asyncio
import gc
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager

import zmq

from raftcache.client import AsyncClient, Client
from raftcache.client.connections.shared.zmq_context import ZmqContext
from tests.support.memory_node import serving
from tests.support.node_scripts import assert_nothing_is_left, what_is_open
from tests.support.waiting import BOUND_S, wait_until


@contextmanager
def nothing_left(*, warned: bool = True) -> Iterator[None]:
    """Assert that everything opened in the block is closed when it is collected."""
    gc.collect()
    before = what_is_open()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield
        gc.collect()
    assert_nothing_is_left(before)
    assert any("dropped without close()" in str(one.message) for one in caught) is warned


def test_garbage_collected_client_closes_itself(store):
    """The client is part of a reference cycle, so it is collected together with its sockets."""

    class Service:
        def __init__(self, endpoint: str) -> None:
            self.cache = Client([endpoint])
            self.watch = self.cache.watch("k", from_rev=1)
            self.me = self

    with serving(store) as nodes, nothing_left():
        service = Service(nodes[0].endpoint)
        service.cache.set("k", "v")
        assert service.watch.next(30) is not None
        del service


def test_destructor_in_a_reference_cycle_can_use_and_close_its_client(store):
    class Service:
        def __init__(self, cache: Client) -> None:
            self.cache = cache
            self.me = self

        def __del__(self) -> None:
            self.cache.set("last", "v", wait=False)
            self.cache.close()

    with serving(store) as nodes, nothing_left(warned=False):
        service = Service(Client([nodes[0].endpoint], timeout=BOUND_S, session_ttl=600))
        service.cache.set("bound", "v", bind=True)
        service.cache.set("first", "v", wait=False)
        del service
        gc.collect()

        with Client([nodes[0].endpoint], timeout=BOUND_S) as other:
            wait_until(lambda: set(other.keys(as_str=True)) == {"first", "last"})
        wait_until(lambda: store.ops().count("session_close") == 2)


def test_a_client_with_closed_sockets_closes_itself_when_imports_no_longer_work(store, monkeypatch):
    """As at the end of the interpreter, when pyzmq can't even create its exceptions."""
    with serving(store) as nodes, nothing_left():
        context = ZmqContext()
        closed, opened = (context.started().socket(zmq.DEALER) for _ in range(2))
        opened.connect(nodes[0].endpoint)
        closed.close()

        with monkeypatch.context() as ending:
            ending.setitem(sys.modules, "zmq.backend", None)
            del context

        assert opened.closed


def test_an_async_client_that_outlived_its_loop_closes_itself(store):
    with serving(store) as nodes, nothing_left():
        asyncio.run(_use(AsyncClient([nodes[0].endpoint])))


def test_an_async_client_may_be_closed_after_its_loop(store):
    with serving(store) as nodes, nothing_left(warned=False):
        client = AsyncClient([nodes[0].endpoint])

        asyncio.run(_use(client))
        asyncio.run(client.close())
        asyncio.run(client.close())
        del client


async def _use(client: AsyncClient) -> None:
    await client.set("k", "v")
