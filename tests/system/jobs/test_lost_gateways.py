"""How real workers react to the loss of their gateway, as the guide to jobs describes it."""

import asyncio
import re
import signal
from contextlib import closing

import pytest
from redis import Redis

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.gateway.redis.backend import drain
from raftcache.gateway.settings import Address
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, Cluster, is_write, mentions, names_in
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

from .systems import SENDER, SYSTEMS, TIMEOUT_SECONDS, WORKERS, JobSystem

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


@pytest.fixture
def database(url):
    """A client of the job database. It connects at its first command."""
    with Redis.from_url(url, decode_responses=True, socket_timeout=BOUND_S) as client:
        yield client


@pytest.fixture
def paused(tmp_path, monkeypatch):
    """A file that keeps each job running until the test deletes it."""
    monkeypatch.setenv("PAUSABLE", "1")
    file = tmp_path / "paused"
    file.touch()
    return file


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


def run_another_job(jobs):
    jobs.send()
    wait_until(lambda: jobs.sent[-1] in jobs.runs(), "a worker runs the new job")


def start_worker_and_lose_reply(cluster, url, jobs, key_part):
    """Apply the worker's first write to a matching key, but disconnect it before the reply.

    To the clients, this looks like a gateway that is killed and restarted. A graceful stop would
    still send the reply.
    """

    async def drop_connections():
        for connection in list(cluster.gateway._gateway._redis._connections):
            connection.drop()

    def writes_key(request):
        return is_write(request) and any(key_part in name for name in names_in(request))

    cluster.delay(writes_key)
    jobs.start(WORKERS[0], url)
    cluster.await_delayed()
    cluster.gateway.run(drop_connections())
    cluster.recover()
    wait_until(lambda: any(key_part in name for name in cluster.names), "the write is applied")


def finish_a_job_and_delay_its_result(cluster, url, jobs, paused):
    """Delay the first read of the script with which BullMQ stores the result."""
    send_a_job(jobs, url)
    jobs.start(WORKERS[0], url)
    wait_until(jobs.runs, "the job has started")
    cluster.delay(mentions("bull:jobs:completed"))
    paused.unlink()
    cluster.await_delayed()


def await_check_for_stalled_jobs(database):
    """Each check by BullMQ stores its time in a key that expires before the next check."""
    key = "bull:jobs:stalled-check"
    previous = database.get(key)
    wait_until(lambda: database.get(key) not in {previous, None}, "BullMQ checks for stalled jobs")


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
def test_a_worker_exits_if_it_cannot_record_the_end_of_its_job(cluster, url, jobs, paused):
    send_a_job(jobs, url)
    jobs.start(WORKERS[0], url)
    wait_until(jobs.runs, "the job has started")

    cluster.gateway.stop()
    paused.unlink()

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


@pytest.mark.parametrize("system", ["dramatiq"])
def test_a_message_whose_reply_is_lost_waits_for_the_heartbeat_timeout_of_its_worker(
    cluster, url, jobs, database, monkeypatch
):
    monkeypatch.setenv("FAST_RECOVERY", "1")
    send_a_job(jobs, url)

    start_worker_and_lose_reply(cluster, url, jobs, "__acks__")

    (unacknowledged,) = database.keys("dramatiq:__acks__.*")
    worker_id = unacknowledged.split(".")[1]
    messages = database.smembers(unacknowledged)
    assert not database.exists("dramatiq:default")
    run_another_job(jobs)
    wait_until(lambda: database.smembers(unacknowledged) == messages, "the new job is acknowledged")

    jobs.send_signal(WORKERS[0], signal.SIGKILL)
    wait_until(jobs.exited, "the worker exits")
    jobs.start(WORKERS[1], url)
    run_another_job(jobs)
    assert database.smembers(unacknowledged) == messages
    assert "job-0" not in jobs.runs()

    # Backdate the last heartbeat instead of waiting for the timeout.
    database.zincrby("dramatiq:__heartbeats__", -TIMEOUT_SECONDS * 1_000, worker_id)
    wait_until(lambda: "job-0" in jobs.runs(), "the second worker runs the first job")


@pytest.mark.parametrize("system", ["dramatiq"])
def test_a_stop_on_full_disks_lets_a_worker_requeue_its_delayed_messages(
    cluster, url, jobs, database, monkeypatch
):
    """After a lost connection, the worker would forget them."""

    def is_poll(request):
        return is_write(request) and not any("__acks__" in name for name in names_in(request))

    monkeypatch.setenv("DELAY", "3600")
    monkeypatch.setattr(drain, "DRAIN_SECONDS", BOUND_S)
    send_a_job(jobs, url)
    jobs.start(WORKERS[0], url)
    wait_until(lambda: database.keys("dramatiq:__acks__.*"), "the worker takes the message")
    cluster.forget_requests()
    cluster.answer(is_poll, refusal("no_space", "no", has_job_reserve=True))
    wait_until(lambda: len(cluster.writes) > 10, "the polls wait")
    assert not database.exists("dramatiq:default.DQ")

    gateway = cluster.gateway
    asyncio.run_coroutine_threadsafe(gateway._gateway.drain(), gateway._loop)

    wait_until(lambda: database.llen("dramatiq:default.DQ"), "the message is requeued")
    assert not database.keys("dramatiq:__acks__.*")


@pytest.mark.parametrize("system", ["bullmq"])
def test_a_job_whose_reply_is_lost_waits_until_its_lock_expires(
    cluster, url, jobs, database, monkeypatch
):
    monkeypatch.setenv("FAST_RECOVERY", "1")
    lock = "bull:jobs:1:lock"
    send_a_job(jobs, url)

    start_worker_and_lose_reply(cluster, url, jobs, lock)

    assert database.lrange("bull:jobs:active", 0, -1) == ["1"]
    assert database.ttl(lock) == TIMEOUT_SECONDS  # The node's clock stands still so far.
    cluster.store.follows_real_time = True
    for _ in range(2):  # One check marks the active jobs, and the next requeues the unlocked jobs.
        await_check_for_stalled_jobs(database)
    run_another_job(jobs)
    assert "job-0" not in jobs.runs()

    assert database.pexpire(lock, 1)
    wait_until(lambda: "job-0" in jobs.runs(), "the worker runs the first job")


@pytest.mark.parametrize("system", ["bullmq"])
def test_a_stopping_gateway_stores_a_result_that_does_not_have_to_wait(cluster, url, jobs, paused):
    finish_a_job_and_delay_its_result(cluster, url, jobs, paused)

    cluster.gateway.begin_stop()
    assert cluster.wire.is_closed()
    cluster.recover()
    cluster.gateway.stop()

    assert "bull:jobs:completed" in cluster.names


@pytest.mark.parametrize("system", ["bullmq"])
def test_a_finished_job_is_completed_at_the_next_gateway(
    cluster, address, url, jobs, database, paused
):
    """The first gateway stops during an outage, and closes the connection without an error."""
    finish_a_job_and_delay_its_result(cluster, url, jobs, paused)
    cluster.lose_majority()
    cluster.pass_deadlines()

    cluster.gateway.stop()
    cluster.recover()

    with RedisGateway(cluster.gateway.endpoints, redis=address):
        wait_until(lambda: database.hexists("bull:jobs:1", "finishedOn"), "the job has ended")
        assert database.zrange("bull:jobs:completed", 0, -1) == ["1"]
        assert jobs.runs() == {"job-0": 1}


@pytest.mark.parametrize("system", ["sidekiq"])
def test_a_worker_finishes_the_job_that_it_has_received_without_its_gateway(
    cluster, address, url, jobs, paused
):
    send_a_job(jobs, url)
    assert "queue:default" in cluster.names
    jobs.start(WORKERS[0], url)
    wait_until(jobs.runs, "the job has started")

    cluster.gateway.stop()
    paused.unlink()

    log = paused.with_name(f"{WORKERS[0]}.log")
    wait_until(lambda: "INFO: done" in log.read_text(), "the job has ended")
    assert "queue:default" not in cluster.names
    with RedisGateway(cluster.gateway.endpoints, redis=address):
        run_another_job(jobs)
        assert jobs.runs() == {"job-0": 1, "job-1": 1}
