"""A node, a gateway in front of it and a real Redis. The tests of a module share their keys."""

from pathlib import Path

import pytest

from tests.support.lua_processes import SharedLuaProcesses
from tests.support.redis_cluster import Cluster
from tests.support.redis_gateway import RedisGateway, redis_server, single_node


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with single_node(tmp_path_factory.mktemp("node")) as found:
        yield found


@pytest.fixture(scope="module")
def gateway(endpoints):
    with RedisGateway(endpoints) as running:
        yield running


@pytest.fixture
def wire(gateway):
    """Return a connection to the gateway, without keys and scripts."""
    with gateway.wire() as connection:
        assert connection.ask_all([["FLUSHALL"], ["SCRIPT", "FLUSH"]]) == [b"+OK\r\n"] * 2
        yield connection


@pytest.fixture(scope="module")
def real_redis(tmp_path_factory):
    """Return the port of a redis-server."""
    with redis_server(tmp_path_factory.mktemp("redis")) as port:
        yield port


@pytest.fixture(scope="module")
def shared_lua_processes():
    with SharedLuaProcesses():
        yield


@pytest.fixture
def cluster(shared_lua_processes):
    """Return a new gateway in front of a node at which the test can inject faults."""
    with Cluster() as running:
        yield running


def pytest_itemcollected(item):
    """Mark the tests whose fixtures start processes."""
    has_processes = not {"endpoints", "lua_cluster"}.isdisjoint(item.fixturenames)
    if has_processes and item.path.is_relative_to(Path(__file__).parent):
        item.add_marker(pytest.mark.processes)
