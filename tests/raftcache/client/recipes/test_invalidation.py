"""``invalidate`` of cached functions: the next call computes the result again."""

from typing import Any

import pytest

from raftcache.client import OverQuota, recipes
from tests.support.clients import BOTH_CLIENTS, connected, playing
from tests.support.fake_node import refusal
from tests.support.fake_store import FakeStore


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def decorate(kind: str, client: Any, function: Any) -> Any:
    if kind == "sync":
        return recipes.cached(client.inner, ttl=60)(function)

    async def awaited(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return recipes.async_cached(client.inner, ttl=60)(awaited)


@BOTH_CLIENTS
def test_the_next_call_computes_the_result_again(kind: str, store: FakeStore) -> None:
    prices = {"tea": 1, "milk": 2}

    def price(product: str) -> int:
        return prices[product]

    with playing(store) as nodes, connected(kind, *nodes) as client:
        function = decorate(kind, client, price)
        assert [client.run(function(product)) for product in prices] == [1, 2]
        prices.update(tea=3, milk=4)

        client.run(function.invalidate("tea"))

        assert [client.run(function(product)) for product in prices] == [3, 2]
        client.run(function.invalidate("unknown"))


@BOTH_CLIENTS
def test_a_failure_is_raised(kind: str, store: FakeStore) -> None:
    """Otherwise the caller would expect that nobody gets the old result any more."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        function = decorate(kind, client, len)
        assert client.run(function("tea")) == 3
        store.refuse = lambda _request: refusal("over_quota")
        with pytest.raises(OverQuota):
            client.run(function.invalidate("tea"))
