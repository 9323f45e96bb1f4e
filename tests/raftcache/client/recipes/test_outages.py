"""Functions under ``@cached`` go on while the cluster does not answer, and use it again later."""

import threading
from collections.abc import Callable
from typing import Any

import pytest

from raftcache.client import recipes
from raftcache.client.recipes import outages
from tests.support.clients import BOTH_CLIENTS, Face, connected, playing
from tests.support.fake_node import FakeNode, Request, found
from tests.support.fake_store import FakeStore
from tests.support.node_scripts import always

pytestmark = pytest.mark.slow


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def cached(kind: str, client: Face, function: Callable[..., Any], **options: Any) -> Any:
    """Decorate a function for either client, and let it block."""
    if kind == "sync":
        return recipes.cached(client.inner, **{"ttl": 60, **options})(function)

    async def awaited(*args: Any) -> Any:
        return function(*args)

    decorated = recipes.async_cached(client.inner, **{"ttl": 60, **options})(awaited)
    return lambda *args: client.run(decorated(*args))


def silent(_node: FakeNode, _request: Request) -> bool:
    """Do what is asked, and say nothing."""
    return True


def asked(store: FakeStore) -> int:
    """Return how many requests came from calls, not from the thread that awaits the cluster."""
    return sum(b"cached/" in request.get("key", b"") for request in [*store.requests])


def claims(store: FakeStore) -> list[bytes]:
    return [key for key in [*store.values] if key.endswith(b"!")]


@BOTH_CLIENTS
def test_an_outage_is_noticed_once_and_ends_by_itself(kind: str, store: FakeStore) -> None:
    calls: list[int] = []

    def double(x: int) -> int:
        calls.append(x)
        return 2 * x

    with playing(store) as nodes, connected(kind, *nodes) as client:
        first, second = cached(kind, client, double), cached(kind, client, lambda x: double(x) + 1)
        assert first(1) == 2
        for _ in range(2):  # the second outage is treated as the first
            store.trouble = silent
            assert first(2) == 4
            before = asked(store)
            assert [first(2), second(2), first(1), first(3)] == [4, 5, 2, 6]
            assert asked(store) == before
            assert calls[-5:] == [2, 2, 2, 1, 3]

            store.trouble = lambda _node, _request: False
            while asked(store) == before:
                assert first(1) == 2
                client.wait(0.01)
            client.until(lambda: not claims(store))


@BOTH_CLIENTS
@pytest.mark.parametrize("fails", [True, False])
def test_the_function_is_called_once_if_the_cluster_is_lost_meanwhile(
    kind: str, *, fails: bool, store: FakeStore
) -> None:
    calls: list[int] = []

    def slow(x: int) -> int:
        calls.append(x)
        store.trouble = silent
        if fails:
            raise ZeroDivisionError("its own")
        return x

    with playing(store) as nodes, connected(kind, *nodes) as client:
        function = cached(kind, client, slow)
        if fails:
            with pytest.raises(ZeroDivisionError, match="its own"):
                function(1)
        else:
            assert function(1) == 1
        assert calls == [1]
        store.trouble = lambda _node, _request: False
        client.until(lambda: not claims(store))


@BOTH_CLIENTS
def test_the_function_keeps_its_result_if_the_client_is_closed_meanwhile(
    kind: str, store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        ends: list[Any] = []

        def slow(x: int) -> int:
            if kind == "sync":
                client.inner.close()
            else:
                client.inner._is_closing = True
                client.inner._transport.close()
            ends.append(x)
            return x

        assert cached(kind, client, slow)(1) == 1
        assert ends == [1]


@BOTH_CLIENTS
def test_waiter_stops_waiting_when_the_cluster_is_unreachable(kind: str, store: FakeStore) -> None:
    def slow(x: int) -> int:
        return x

    with playing(store) as nodes, connected(kind, *nodes) as client:
        function = cached(kind, client, slow, wait=10_000)

        def claim_of_another(_node: FakeNode, request: Request) -> bool:
            if request["op"] == "watch":
                store.trouble = silent
                return True
            return False

        def claims_first(request: Request) -> None:
            if request["op"] == "set" and request["key"] not in store.values:
                store._apply({"op": "set", "key": request["key"], "value": b"another"})

        store.refuse = claims_first
        store.trouble = claim_of_another

        assert function(1) == 1


@BOTH_CLIENTS
def test_closing_the_client_ends_the_wait_for_the_cluster(kind: str, store: FakeStore) -> None:
    store.trouble = silent
    with playing(store) as nodes, connected(kind, *nodes) as client:
        assert cached(kind, client, lambda: 5)() == 5
        assert "raftcache-outage" in [thread.name for thread in threading.enumerate()]

    assert "raftcache-outage" not in [thread.name for thread in threading.enumerate()]


def test_the_cluster_is_not_asked_without_a_pause(dead_endpoint: str) -> None:
    known = outages.Outage([dead_endpoint])
    known.is_known = True
    try:
        assert known._on_idle() == outages.RETRY_S
        with FakeNode(always(found(b"v")), dead_endpoint):
            while known._on_idle() is not None:
                pass
        assert not known.is_known
    finally:
        known.close()
