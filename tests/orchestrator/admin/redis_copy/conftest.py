import pytest

from orchestrator.admin.data.redis_copy.address import PASSWORD_VARIABLES
from raftcache.client import Client
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S

from .servers import running_redis


@pytest.fixture(autouse=True)
def without_passwords(monkeypatch):
    for name in PASSWORD_VARIABLES:
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def source(tmp_path_factory):
    with running_redis(tmp_path_factory.mktemp("source"), "--databases", "20") as server:
        yield server


@pytest.fixture
def target(tmp_path_factory):
    with running_redis(tmp_path_factory.mktemp("target")) as server:
        yield server


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("cluster"), "nodes: 1\nbase_port: auto") as shell:
        yield shell


@pytest.fixture
def empty_cluster(shared_cluster):
    """The shell of a cluster with one node and no keys."""
    with Client([shared_cluster.remembered()["nodes"][0]["client"]], timeout=BOUND_S) as cache:
        cache.delete_range("")
    return shared_cluster
