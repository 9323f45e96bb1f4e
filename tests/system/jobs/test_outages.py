"""Real job systems while there is no majority, also in a database that no setting names."""

from collections import Counter

import pytest

from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .systems import SENDER, SYSTEMS, WORKERS, JobSystem

pytestmark = pytest.mark.processes

NEVER_EVICT = ["redis/15/"]
TIMEOUT_MS = 2_500


def await_failures_of_a_cache(gateway, count):
    """Let the outage last for longer than the time limit of a command."""
    with gateway.wire() as cache:
        for _ in range(count):
            assert cache.ask("GET", "page").startswith(b"-UNAVAILABLE")


def await_all_jobs(jobs):
    wait_until(lambda: jobs.exited() or jobs.runs().keys() == set(jobs.sent), "all jobs have run")
    assert not jobs.exited(), jobs.logs()


@pytest.mark.parametrize("system", SYSTEMS)
def test_jobs_in_database_0_wait_while_its_cache_fails(tmp_path, system):
    with Nodes(tmp_path, 1) as nodes, JobSystem(system, tmp_path) as jobs:
        nodes.start()
        with RedisGateway(nodes.endpoints, timeout_ms=TIMEOUT_MS) as gateway:
            for name in (SENDER, WORKERS[0]):
                jobs.start(name, f"{gateway.redis_url}/0")
            jobs.send()
            await_all_jobs(jobs)

            nodes.kill()
            jobs.send()
            await_failures_of_a_cache(gateway, 2)
            nodes.start()

            await_all_jobs(jobs)
            assert jobs.runs() == Counter(jobs.sent)
            assert "UNAVAILABLE" not in (tmp_path / f"{SENDER}.log").read_text()


@pytest.mark.parametrize("database", [1, 15])
def test_a_new_connection_of_celery_waits_beside_a_worker(tmp_path, database):
    """Celery sends ``PING`` before ``SELECT``."""
    with Nodes(tmp_path, 1) as nodes, JobSystem("celery", tmp_path) as jobs:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT})
        nodes.start()
        with RedisGateway(nodes.endpoints, timeout_ms=TIMEOUT_MS) as gateway:
            url = f"{gateway.redis_url}/{database}"
            jobs.start(WORKERS[0], url)
            with gateway.wire() as wire:
                wait_until(lambda: b"blocked_clients:1" in wire.ask("INFO", "clients"))
            jobs.start(SENDER, url)

            nodes.kill()
            await_failures_of_a_cache(gateway, 1)
            jobs.send()
            await_failures_of_a_cache(gateway, 2)
            nodes.start()

            await_all_jobs(jobs)


def test_a_celery_worker_that_connects_again_outlasts_an_outage(tmp_path, monkeypatch):
    """Celery replaces a silent connection, and sends ``PING`` on the new one before ``SELECT``."""
    monkeypatch.setenv("RECONNECTS_SOON", "1")
    with Nodes(tmp_path, 1) as nodes, JobSystem("celery", tmp_path) as jobs:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT})
        nodes.start()
        with RedisGateway(nodes.endpoints, timeout_ms=5_000, never_evict=NEVER_EVICT) as gateway:
            for name in (SENDER, WORKERS[0]):
                jobs.start(name, f"{gateway.redis_url}/15")
            jobs.send()
            wait_until(jobs.runs, "the worker runs a job")
            with gateway.wire() as wire:
                wire.ask("SELECT", 15)
                wait_until(lambda: wire.ask("EXISTS", "unacked") == b":0\r\n", "it is acknowledged")

            nodes.kill()
            await_failures_of_a_cache(gateway, 2)
            nodes.start()
            with gateway.wire() as wire:
                wait_until(lambda: wire.ask("PING") == b"+PONG\r\n")

            jobs.send()
            wait_until(lambda: jobs.exited() or len(jobs.runs()) == 2)
            assert not jobs.exited(), jobs.logs()
