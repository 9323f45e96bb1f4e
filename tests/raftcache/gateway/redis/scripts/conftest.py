"""The tests of a module share a gateway."""

import pytest

from raftcache.gateway.redis.scripts import group_runs, scheduler
from raftcache.gateway.redis.scripts.prediction import Predictor
from tests.support.lua import require_lua
from tests.support.redis_cluster import Cluster

from .calls import script


@pytest.fixture(autouse=True)
def _no_barriers_for_earlier_conflicts(monkeypatch):
    monkeypatch.setattr(Predictor, "take_contended", lambda *_: [])


@pytest.fixture(scope="module")
def lua_cluster():
    require_lua()
    with Cluster() as running:
        yield running


@pytest.fixture
def cluster(lua_cluster, monkeypatch):
    """Return the module's cluster, without the keys and faults of earlier tests.

    The tests share the cluster because a Lua process is slow to start.
    """
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", 1_000)
    monkeypatch.setattr(scheduler, "BARRIER_RUN_SECONDS", 1_000)
    lua_cluster.wire.ask(*script())
    lua_cluster.forget_requests()
    yield lua_cluster
    lua_cluster.reset()
