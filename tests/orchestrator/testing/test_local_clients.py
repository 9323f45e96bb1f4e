"""`Client.local()` in the tests of a service that makes its clients when it is imported."""

import json

import pytest

from tests.support.nowhere import NOWHERE

from .suites import run_suite

pytestmark = pytest.mark.processes

SERVICE = """
from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import Lock

cache = Client.local(timeout=60)
async_cache = AsyncClient.local(codec="str", timeout=60)
count = cache.incr
lock = Lock(cache, "l")
states = []
cache.add_listener(states.append)
"""


SUITE = '''
import asyncio
import copy
import os
import subprocess
import sys
from pathlib import Path

import pytest
import service
from raftcache.client import AsyncClient, Client, NoLocalCluster, local_endpoints

HERE = Path(".cluster").exists()
CHILD = "from raftcache.client import Client; print(Client.local(timeout=60).incr('n'))"


def test_without_a_cluster():
    assert isinstance(service.cache, Client)
    assert isinstance(service.async_cache, AsyncClient)
    assert "RAFTCACHE_ENDPOINTS" not in os.environ
    if not HERE:
        assert repr(service.cache) == "<Client of the cluster of a test: there is none yet>"
        for call in (Client.local, AsyncClient.local, lambda: service.count("n")):
            with pytest.raises(NoLocalCluster, match="bin/cluster up"):
                call()


@pytest.mark.parametrize("turn", [1, 2])
def test_each_test_has_its_own(raft_cluster, turn):
    assert service.count("n") == 1
    assert raft_cluster.client(timeout=60).get("n") == b"1"
    assert local_endpoints() == tuple(raft_cluster.endpoints)
    done = subprocess.run([sys.executable, "-c", CHILD], capture_output=True, text=True)
    assert done.stdout == "2\\n", done.stderr
    assert service.lock.acquire(timeout=0), "nobody in a former test has it"
    assert service.states[-1].name == "CONNECTED"


@pytest.mark.raft_cluster(fresh=True)
def test_another_cluster(raft_cluster):
    assert service.count("n") == 1
    assert raft_cluster.endpoint('n1') in repr(service.cache)
    with service.cache.pipeline() as pipe:
        total = pipe.incr("n")
    assert total.result() == 2


def test_a_test_without_a_cluster_does_not_go_elsewhere():
    with pytest.raises(NoLocalCluster, match="this client was used in a test that has ended"):
        service.count("n")
    assert "RAFTCACHE_ENDPOINTS" not in os.environ


@pytest.fixture(scope="module")
def mine(raft_cluster_factory):
    with raft_cluster_factory() as cluster:
        yield cluster


@pytest.fixture
def started():
    """A service that writes while it starts."""
    return service.count("started")


@pytest.mark.parametrize("turn", [1, 2])
def test_several_clusters_in_turns_and_event_loops(mine, started, turn):
    assert started == turn
    assert asyncio.run(service.async_cache.incr("a")) == turn


@pytest.mark.parametrize("turn", [1, 2])
def test_the_cluster_of_the_session(raft_cluster_session, started, turn):
    assert started == turn

    async def count():
        await service.async_cache.set("text", "ü")
        assert await service.async_cache.get("text") == "ü"
        return await service.async_cache.incr("a")

    assert asyncio.run(count()) == turn


def test_back_to_the_one_of_the_module(mine, started):
    assert started == 3


def test_a_value_that_a_test_has_set_itself_counts(raft_cluster, monkeypatch):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", os.environ["NOWHERE"])
    with Client.local() as client:
        assert repr(client) == f"<Client of {os.environ['NOWHERE']}: no session yet>"


def test_a_test_may_replace_a_method(monkeypatch):
    monkeypatch.setattr(service.cache, "get", lambda key: key.upper())
    assert service.cache.get("a") == "A"


def test_a_client_is_not_copied():
    with pytest.raises(TypeError, match="Client"):
        copy.copy(service.cache)


def test_a_client_that_was_closed_stays_closed(raft_cluster):
    assert local_endpoints() == tuple(raft_cluster.endpoints)
    service.cache.close()
    with pytest.raises(ValueError, match="closed"):
        service.count("n")
'''


@pytest.mark.parametrize("has_cluster", [False, True])
def test_clients_find_the_cluster_of_each_test(tmp_path, has_cluster):
    """The service is imported before the plugin. The cluster of the folder is unreachable."""
    (tmp_path / "service.py").write_text(SERVICE)
    gone, options, summary = f"tcp://{NOWHERE}", [], "14 passed"
    if has_cluster:
        (tmp_path / ".cluster").mkdir()
        state = {"format": 1, "run_id": "r", "nodes": [{"client": gone}]}
        (tmp_path / ".cluster" / "cluster.json").write_text(json.dumps(state))
        options, summary = ["-k", "without_a_cluster or its_own"], " 4 passed, 10 deselected"

    done = run_suite(tmp_path, SUITE, *options, conftest="import service", NOWHERE=gone)

    assert summary in done.stdout, done.stdout
