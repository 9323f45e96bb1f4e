"""Threads that share a blocking client do not wait for each other."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from raftcache.client import Client, OutcomeUnknown, Unreachable
from raftcache.client.connections.blocking import driver_pool
from raftcache.client.requests.sessions import WINDOW
from tests.support.fake_node import FakeNode, Request
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.waiting import wait_until


class Stall:
    """Leaves requests for the key ``slow`` without an answer."""

    def __init__(self, store: MemoryStore) -> None:
        self.asked = threading.Event()
        store.trouble = self._strike

    def _strike(self, _node: FakeNode, request: Request) -> bool:
        if request.get("key") != b"slow":
            return False
        self.asked.set()
        return True


@contextmanager
def stuck(client: Client, call: Callable[[], object]) -> Iterator[None]:
    """Make a call in another thread that ends only when the client is closed after the block."""

    def work() -> None:
        with pytest.raises((ValueError, OutcomeUnknown), match="closed"):
            call()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(work)
        try:
            yield
        finally:
            client.close()
        future.result()


@pytest.mark.parametrize("main", [True, False])
def test_stalled_call_does_not_block_other_threads(store, main):
    stall = Stall(store)
    with serving(store) as nodes:
        client = Client([nodes[0].endpoint], timeout=60)
        with stuck(client, lambda: client.set("slow", "v", timeout=1_000)):
            stall.asked.wait()
            with ThreadPoolExecutor(1) as pool:
                for number in range(3):
                    if main:
                        client.set("k", str(number))
                    else:
                        pool.submit(client.set, "k", str(number)).result()
            assert store.values[b"k"] == b"2"
    assert store.ops().count("session_open") == 1
    assert store.ops().count("session_close") == 1


@pytest.mark.slow
def test_many_threads_open_one_session_and_lose_no_write(store):
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        with ThreadPoolExecutor(16) as pool:
            for done in [pool.submit(client.incr, "n") for _ in range(400)]:
                done.result()
        assert client.get("n") == b"400"
        assert client._session is not None
        assert client._session.numbers.free == WINDOW
    assert store.ops().count("session_open") == 1


def test_a_write_waits_if_an_old_one_blocks_the_numbers(store):
    def refusal(client):
        with pytest.raises(Unreachable) as raised:
            client.set("k", "v", timeout=0.05)
        return str(raised.value)

    stall = Stall(store)
    with serving(store) as nodes:
        client = Client([nodes[0].endpoint], timeout=60)
        with stuck(client, lambda: client.set("slow", "v", timeout=1_000)):
            stall.asked.wait()
            assert client._session is not None
            client._session.numbers.allocate(WINDOW - 1).settle()
            # On a busy host, the timeout can pass before the client's thread begins the write.
            wait_until(lambda: "older writes are unanswered" in refusal(client), "the write waits")
            assert client.get("k") is None


def test_more_threads_than_connections_share_one(store, monkeypatch):
    monkeypatch.setattr(driver_pool, "DRIVERS_MAX", 2)
    stall = Stall(store)
    with serving(store) as nodes:
        client = Client([nodes[0].endpoint], timeout=60)
        with stuck(client, lambda: client.get("slow", timeout=1_000)):
            stall.asked.wait()
            with ThreadPoolExecutor(4) as pool:
                for done in [pool.submit(client.incr, "n") for _ in range(40)]:
                    done.result()
    assert store.values[b"n"] == b"40"


def test_a_destructor_in_the_midst_of_a_call_is_refused(store):
    """It would wait for a lock that its own thread holds."""
    with serving(store) as nodes, Client([nodes[0].endpoint], timeout=60) as client:
        with ThreadPoolExecutor(1) as pool, pytest.raises(RuntimeError, match="destructor"):
            pool.submit(client._drivers.do, lambda _driver: client.get("k"), 1e15).result()
        assert client.get("k") is None
