"""Fixtures: a client of the gateway, and a slow log that records every command."""

import pytest
import redis

from raftcache.gateway.redis.monitoring import slow_log
from tests.support.waiting import BOUND_S


@pytest.fixture
def client(cluster):
    url = cluster.gateway.redis_url
    with redis.from_url(url, socket_timeout=BOUND_S, client_name="reports") as connected:
        yield connected


@pytest.fixture
def logging_everything(monkeypatch, cluster):
    monkeypatch.setattr(slow_log, "SLOW_SECONDS", 1e-9)
    cluster.wire.ask("SLOWLOG", "RESET")
