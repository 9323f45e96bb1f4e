"""How real workers react to the loss of their gateway, as the guide to jobs describes it."""

import re
from contextlib import closing

import pytest

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.gateway.settings import Address
from tests.support.redis_cluster import JOBS, Cluster, mentions
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .systems import SENDER, SYSTEMS, WORKERS, JobSystem

pytestmark = pytest.mark.processes


@pytest.fixture
def address(tmp_path):
    """An address that no other test takes while the gateway is down."""
    with closing(reserve_ports("127.0.0.1", [1], start=hash(tmp_path))) as reserved:
        yield Address(reserved.host, reserved.base + 1)


@pytest.fixture
def cluster(address):
    with Cluster(redis=address) as running:
        yield running


@pytest.fixture
def url(cluster):
    return f"{cluster.gateway.redis_url}/{JOBS}"


@pytest.fixture
def jobs(system, cluster, tmp_path):
    with JobSystem(system, tmp_path) as started:
        yield started
        print(started.logs())  # noqa: T201 - pytest shows it if the test has failed


def await_idle_worker(jobs, gateway):
    """Dramatiq polls with a script. The other workers wait in a blocking command."""
    pattern = rb"cmdstat_evalsha" if jobs.name == "dramatiq" else rb"blocked_clients:[1-9]"

    def is_idle():
        assert not jobs.exited()
        return re.search(pattern, wire.ask("INFO", "clients", "commandstats"))

    with gateway.wire() as wire:
        wait_until(is_idle, "the worker waits for a job", pause_s=0.1)


def send_a_job(jobs, url):
    jobs.start(SENDER, url)
    jobs.send()
    wait_until(jobs.accepted, "the job is accepted")


@pytest.mark.parametrize("system", [name for name in SYSTEMS if name != "celery"])
def test_an_idle_worker_reconnects_to_a_restarted_gateway(cluster, address, url, jobs):
    """Celery's recovery depends on which of its connections fails first, so it is left out.

    ``test_outages`` checks that a Celery worker reconnects.
    """
    jobs.start(WORKERS[0], url)
    await_idle_worker(jobs, cluster.gateway)

    cluster.gateway.stop()

    with RedisGateway(cluster.gateway.endpoints, redis=address) as restarted:
        await_idle_worker(jobs, restarted)
        send_a_job(jobs, url)
        wait_until(jobs.runs, "the worker runs the job")
        assert not jobs.exited()


@pytest.mark.parametrize("system", ["rq"])
def test_a_worker_exits_if_it_cannot_record_the_end_of_its_job(cluster, url, jobs, tmp_path):
    (tmp_path / "paused").touch()
    send_a_job(jobs, url)
    jobs.start(WORKERS[0], url)
    wait_until(jobs.runs, "the job has started")

    cluster.gateway.stop()
    (tmp_path / "paused").unlink()

    assert wait_until(jobs.exited, "the worker exits") == [WORKERS[0]]


@pytest.mark.parametrize(
    ("system", "queue", "next_key"),
    [("celery", "celery", "unacked"), ("huey", "huey.redis.huey", "huey.results.huey")],
)
def test_a_worker_needs_the_gateway_between_popping_and_running_a_job(
    cluster, url, jobs, queue, next_key
):
    """Celery records the job as unacknowledged, and Huey checks whether the job is revoked."""
    send_a_job(jobs, url)
    assert queue in cluster.names
    cluster.delay(mentions(next_key))

    jobs.start(WORKERS[0], url)
    cluster.await_delayed()

    assert {queue, next_key}.isdisjoint(cluster.names)
    assert not jobs.runs()
    cluster.recover()
    wait_until(jobs.runs, "the worker runs the job")
