"""A gateway of its own for each test, with the node and the store behind it."""

import pytest

from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store


@pytest.fixture
def store():
    return Store()


@pytest.fixture
def node(store):
    with FakeNode(store) as made:
        yield made


@pytest.fixture
def running(node):
    with Running([node.endpoint], timeout_ms=20_000, ready_timeout_ms=20_000) as made:
        yield made
