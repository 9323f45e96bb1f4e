"""Fixtures for the tests of both backends."""

from collections.abc import Callable

import pytest

from raftcache.client import Client
from raftcache.integrations import connection
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .backends import Backend


@pytest.fixture(autouse=True)
def _long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "TIMEOUT_S", 60.0)  # for a slow host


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
