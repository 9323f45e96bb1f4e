"""A node, a gateway in front of it and a real Redis. The tests of a module share their keys."""

import pytest

from orchestrator.hosting.temporary import TemporaryCluster
from tests.support.redis_gateway import RedisGateway, redis_server


@pytest.fixture(scope="module")
def endpoints():
    """Return the endpoints of a real cluster of one node."""
    with TemporaryCluster(1, shape="storage: {durability: memory}\n", signals=False) as cluster:
        cluster.up()
        yield [*cluster.endpoints.values()]


@pytest.fixture(scope="module")
def gateway(endpoints):
    with RedisGateway(endpoints) as running:
        yield running


@pytest.fixture(scope="module")
def real_redis(tmp_path_factory):
    """Return the port of a redis-server."""
    with redis_server(tmp_path_factory.mktemp("redis")) as port:
        yield port


def pytest_itemcollected(item):
    if "endpoints" in item.fixturenames and item.path.parent.name == "redis":
        item.add_marker(pytest.mark.processes)
