"""Fixtures for the tests of both backends."""

from collections.abc import Callable, Iterator

import pytest

from raftcache.client import Client
from raftcache.integrations import connection, options
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .backends import Backend


@pytest.fixture(autouse=True)
def _close_connections(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(connection, "TIMEOUT_S", 60.0)  # for a slow host
    options.warn_of_ignored.cache_clear()
    yield
    while connection._shared:
        for client in connection._shared.popitem()[1]._clients:
            client.close()


@pytest.fixture(params=["django", "flask_caching"])
def make(request: pytest.FixtureRequest) -> Callable[..., Backend]:
    return lambda endpoints, **options: Backend(request.param, endpoints, **options)


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


@pytest.fixture
def cache(make, node):
    return make(node.endpoint)


@pytest.fixture
def client(node):
    with Client(node.endpoint, timeout=BOUND_S) as made:
        yield made
