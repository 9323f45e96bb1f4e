"""Calls that share a request, a session or a near cache keep their own deadlines and outcomes."""

from functools import partial

import pytest

from raftcache.client import AsyncNearCache, NearCache
from raftcache.errors import DefiniteError, RequestError
from tests.support.clients import connected
from tests.support.lost_requests import LONG_S, TIMEOUTS_S, LossyNode

SHORT_S = 2 * TIMEOUTS_S[0]


def near_cache(client):
    return (AsyncNearCache if client.loop else NearCache)(client.inner, "")


def with_session(client):
    client.session()
    return client.inner


SHARED = {
    "reads": (lambda client: client.inner.get, None),
    "writes": (lambda client: with_session(client).incr, 1),
    "the opening of the session": (lambda client: client.inner.incr, 1),
    "reads of a near cache": (lambda client: near_cache(client).get, None),
    "writes of a near cache": (lambda client: near_cache(client).incr, 1),
}
"""Each case has a function that returns the method to call, and the result for a new key."""


@pytest.mark.parametrize("shared", SHARED)
@pytest.mark.parametrize("order", ["short first", "long first"])
@pytest.mark.parametrize("moment", ["together", "in flight"])
def test_a_short_deadline_ends_only_its_own_call(kind, shared, order, moment):
    create, expected = SHARED[shared]
    limits = {"short": SHORT_S, "long": LONG_S}
    first, second = list(limits) if order == "short first" else list(reversed(limits))
    with LossyNode() as node, connected(kind, node, timeout=LONG_S) as client:
        client.get("connected")
        begin = partial(client.begin, create(client))
        node.loses = lambda _request: True

        calls = {first: begin(first, timeout=limits[first])}
        if moment == "in flight":
            client.until(lambda: node.lost or calls[first].done())
        calls[second] = begin(second, timeout=limits[second])
        with pytest.raises(RequestError) as caught:
            client.finish(calls["short"])
        assert not calls["long"].done()
        node.deliver_late()

        assert client.finish(calls["long"]) == expected
        assert client.get("long") == (expected and b"1")
        assert not (isinstance(caught.value, DefiniteError) and client.exists("short"))
