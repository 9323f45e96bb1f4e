"""Fixtures for the tests of both clients.

A test that uses ``client`` or ``connect`` runs with both clients, each in all ``variant``s.
"""

import socket
from contextlib import ExitStack

import pytest

from raftcache.client.requests.response_times import RoutingLimits
from tests.support.clients import connected
from tests.support.memory_node import MemoryNode
from tests.support.memory_store import MemoryStore


@pytest.fixture(params=["sync", "async"])
def kind(request):
    return request.param


@pytest.fixture(params=["plain", "namespace", "lost replies"])
def variant(request):
    """How the client is used. With lost replies, it is a namespace, too."""
    return request.param


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
def node(store):
    with MemoryNode(store=store) as made:
        yield made


@pytest.fixture
def connect(kind, variant, node):
    """Return a function that creates a client of ``node`` with options."""

    def make(**options):
        client = stack.enter_context(connected(kind, node, **{"session_ttl": 600, **options}))
        if variant == "lost replies":
            client._routing.options = RoutingLimits(backoff_ms=0)
        return client if variant == "plain" else client.wrap(client.namespace("shop/"))

    node.loses_replies = variant == "lost replies"
    with ExitStack() as stack:
        yield make


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def dead_endpoint():
    """Return an address where nobody listens."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"tcp://127.0.0.1:{probe.getsockname()[1]}"
