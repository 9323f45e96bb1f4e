"""Cached functions of both clients, over real sockets."""

import pytest

from raftcache.client import OverQuota
from tests.support.fake_node import refusal


@pytest.mark.parametrize("result", [{"x": 5}, None, 0, b""])
def test_a_result_is_computed_once_and_an_exception_each_time(client, store, result):
    calls = []

    def compute(x):
        calls.append(x)
        if x < 0:
            raise ValueError("negative")
        return result

    function = client.cached(compute)

    assert [function(5) for _ in range(3)] == [result] * 3
    for _ in range(2):
        with pytest.raises(ValueError, match="negative"):
            function(-1)
    assert calls == [5, -1, -1]
    assert [key.startswith(client._prefix + b"cached/") for key in store.values] == [True]


def test_invalidate_deletes_only_the_result_for_its_arguments(client):
    prices = {"tea": 1, "milk": 2}
    price = client.cached(prices.get)
    assert list(map(price, prices)) == [1, 2]
    prices.update(tea=3, milk=4)

    price.invalidate("tea")
    price.invalidate("unknown")

    assert list(map(price, prices)) == [3, 2]


def test_failure_of_invalidate_is_raised(client, store):
    function = client.cached(len)
    assert function("tea") == 3
    store.refuse = lambda _request: refusal("over_quota")
    with pytest.raises(OverQuota):
        function.invalidate("tea")
