"""A client repeats an ``invalidate`` that has failed, and meanwhile uses no cached result."""

import asyncio
import itertools

import pytest

from raftcache.client import AsyncClient, NoSpace, RequestError, Timeout
from raftcache.client.recipes import async_cached, caching, outages
from tests.support.fake_node import refusal
from tests.support.waiting import BOUND_S, wait_until


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(outages, "RETRY_S", 0.005)


class Refusals:
    """Lets a node refuse the transactions of ``invalidate`` while ``code`` is set."""

    def __init__(self, node):
        self.code, self.count, self._serve = None, 0, node._script
        node._script = self

    def __call__(self, node, request):
        if self.code and request["op"] in ("txn", "delete_range"):
            self.count += 1
            return refusal(self.code)
        return self._serve(node, request)


@pytest.fixture
def refusals(node):
    return Refusals(node)


def counter():
    """Return a function whose every result is a new number."""
    count = itertools.count()

    def price(_article):
        return next(count)

    return price


def results(store):
    return [key for key in list(store.values) if b"cached/" in key]


def wait_for_repetition(client):
    client.until(lambda: not outages.outage_of(client._root).is_known)


def fail_next_request(client, error):
    def fail(_spec, _timeout):
        del client._root._perform
        raise error

    client._root._perform = fail


@pytest.mark.parametrize("error", [Timeout("no reply"), KeyboardInterrupt()], ids=repr)
def test_the_result_is_deleted_without_a_further_call(client, store, error):
    price = client.cached(counter())
    assert (price("apple"), price("pear")) == (0, 1)
    fail_next_request(client, error)

    with pytest.raises(type(error)):
        price.invalidate("apple")

    wait_until(lambda: len(results(store)) == 1)
    wait_for_repetition(client)
    assert (price("apple"), price("apple"), price("pear")) == (2, 2, 1)


@pytest.mark.parametrize("variant", ["plain"])
@pytest.mark.parametrize("options", [{}, {"near": True}, {"wait_for_write": False}], ids=str)
def test_no_old_result_is_used_until_the_repetition_succeeds(client, refusals, options):
    price, article = client.cached(counter(), **options), {"a": 1, "b": 2}
    reordered = dict(reversed(article.items()))
    assert (price(article), price(reordered)) == (0, 1)
    client.flush()
    assert (price(article), price(reordered)) == (0, 1)
    refusals.code = "no_space"

    with pytest.raises(NoSpace):
        price.invalidate(article)
    client.until(lambda: refusals.count > 3)
    assert (price(article), price(reordered)) == (2, 3)

    article.clear()  # The client must not rely on the argument.
    refusals.code = None
    wait_for_repetition(client)
    assert price({"a": 1, "b": 2}) == 4


@pytest.mark.parametrize("variant", ["plain"])
@pytest.mark.parametrize(("failures", "kept"), [(3, 2), (4, 1)])
def test_beyond_the_limit_all_results_of_the_function_are_deleted(
    client, store, refusals, monkeypatch, failures, kept
):
    monkeypatch.setattr(caching, "FAILED_INVALIDATIONS_MAX", 3)
    monkeypatch.setattr(outages.Outage, "_probe", lambda *_: refusals.code is None)
    price = client.cached(counter())
    for number in range(failures + 1):
        price(number)
    client.set("cached/other function", "stays")
    refusals.code = "no_space"

    for number in range(failures):
        with pytest.raises(NoSpace):
            price.invalidate(number)
    refusals.code = None

    wait_for_repetition(client)
    assert len(results(store)) == kept


@pytest.mark.parametrize("variant", ["plain"])
def test_a_lasting_refusal_does_not_turn_the_cache_off(client, refusals, caplog):
    price = client.cached(counter())
    assert price("apple") == 0
    refusals.code = "forbidden"

    with pytest.raises(RequestError):
        price.invalidate("apple")

    wait_for_repetition(client)
    assert (price("apple"), "is not repeated again" in caplog.text) == (0, True)


def test_a_client_that_opens_again_remembers_the_invalidation(node, refusals):
    cache, count = AsyncClient(node.endpoint, timeout=BOUND_S), itertools.count()

    @async_cached(cache, ttl=600, patience=BOUND_S)
    async def price():
        return next(count)

    async def main():
        async with cache:
            assert await price() == 0
            refusals.code = "no_space"
            with pytest.raises(NoSpace):
                await price.invalidate()
        refusals.code = None
        async with cache:
            return await price()

    assert asyncio.run(main()) == 1
