"""Real job systems whose sender fills the memory, with the worker at another gateway."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from huey import RedisHuey
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

from .systems import SENDER, SYSTEMS, WORKERS, JobSystem

pytestmark = pytest.mark.processes

MIB = 1024 * 1024
NEVER_EVICT = ["redis/15/"]
WHOLE_CACHE = {"max_bytes": MIB}
RESERVE_BYTES = MIB // 4
JOB_SHARE = {"max_bytes": 2 * MIB, "max_job_percent": 50}
JOB_BYTES = 30_000
JOBS_AHEAD = 20
"""The number of jobs kept pending at the sender, so that it refills any memory that is freed."""


def send_until(jobs: JobSystem, condition, what: str) -> None:
    def send_more() -> bool:
        assert not jobs.exited()
        for _ in range(JOBS_AHEAD - jobs.unanswered()):
            jobs.send()
        return condition()

    wait_until(send_more, what, 2 * BOUND_S, pause_s=0.05)


@pytest.fixture(params=SYSTEMS)
def jobs(request, tmp_path):
    with JobSystem(request.param, tmp_path) as system:
        yield system
        print(system.logs())  # noqa: T201 - pytest shows it if the test has failed


@pytest.mark.parametrize(
    ("database", "limit", "delay_seconds"),
    [(0, WHOLE_CACHE, 0), (15, JOB_SHARE, 1)],
    ids=["cache", "share, delayed"],
)
def test_a_new_worker_runs_all_accepted_jobs_while_the_sender_keeps_the_memory_full(
    jobs, database, limit, delay_seconds, tmp_path, monkeypatch
):
    monkeypatch.setenv("JOB_BYTES", str(JOB_BYTES))
    monkeypatch.setenv("DELAY", str(delay_seconds))
    never_evict = NEVER_EVICT if database else []
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"never_evict": never_evict, **limit})
        nodes.start()
        with (
            RedisGateway(nodes.endpoints, never_evict=never_evict) as of_sender,
            RedisGateway(nodes.endpoints, never_evict=never_evict) as of_worker,
        ):
            jobs.start(SENDER, f"{of_sender.redis_url}/{database}")
            send_until(jobs, jobs.refused, "the sender is refused")
            backlog = set(jobs.accepted())
            assert backlog

            jobs.start(WORKERS[0], f"{of_worker.redis_url}/{database}")
            send_until(jobs, lambda: jobs.runs().keys() >= backlog, "the backlog has run")

            wait_until(lambda: not jobs.unanswered(), "the sender has finished")
            wait_until(lambda: jobs.runs().keys() == set(jobs.accepted()), "all jobs have run")
            assert set(jobs.runs().values()) == {1}
            assert not jobs.exited()


@pytest.fixture
def nodes(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as started:
        write_settings(started["n1"], cache={"never_evict": NEVER_EVICT, **WHOLE_CACHE})
        started.start()
        yield started


@pytest.fixture
def url(nodes):
    with RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as gateway:
        yield f"{gateway.redis_url}/15"


@pytest.fixture
def other_worker(url):
    with redis.Redis.from_url(url, socket_timeout=BOUND_S) as client:
        client.lpop("empty")
        yield client


def send_backlog(jobs: JobSystem, url: str, count: int) -> None:
    jobs.start(SENDER, url)
    for _ in range(count):
        jobs.send()
    wait_until(lambda: not jobs.unanswered(), "the sender has finished")


def fill_reserve(nodes: Nodes, worker: redis.Redis, free_bytes: int) -> None:
    worker.set("first", bytes(MIB // 2))
    worker.set("second", bytes(MIB // 2))
    left = MIB + RESERVE_BYTES - nodes.done("n1", "status")["sizes"]["job_bytes"]
    worker.set("third", bytes(left - free_bytes))


def free_memory_after_retries(nodes: Nodes, client: redis.Redis) -> None:
    before = nodes.count_refusals()
    wait_until(lambda: nodes.count_refusals() > before + 10, "the worker has retried")
    # The waiting worker must not block other scripts.
    client.eval("return redis.call('DEL', KEYS[1])", 1, "first")


def assert_each_job_runs_once(jobs: JobSystem) -> None:
    wait_until(lambda: jobs.runs().keys() == set(jobs.sent), "all jobs have run")
    assert set(jobs.runs().values()) == {1}
    assert not jobs.exited()
    assert "maxmemory" not in jobs.logs()


@pytest.mark.parametrize("jobs", ["rq", "bullmq"], indirect=True)
def test_a_worker_that_has_used_up_the_reserve_continues_when_memory_is_freed(
    nodes, url, other_worker, jobs, monkeypatch
):
    monkeypatch.setenv("KEY_PREFIX", "shop")
    send_backlog(jobs, url, JOBS_AHEAD)
    fill_reserve(nodes, other_worker, free_bytes=2_000)

    jobs.start(WORKERS[0], url)
    free_memory_after_retries(nodes, other_worker)

    assert_each_job_runs_once(jobs)


@pytest.mark.parametrize("jobs", ["celery"], indirect=True)
def test_celery_keeps_a_popped_task_until_memory_is_freed(
    nodes, url, other_worker, jobs, monkeypatch
):
    monkeypatch.setenv("KEY_PREFIX", "shop:")
    monkeypatch.setenv("DELAY", "1")
    send_backlog(jobs, url, 1)
    other_worker.rename("shop:celery", "hidden backlog")
    jobs.start(WORKERS[0], url)
    jobs.send()
    wait_until(lambda: other_worker.keys("celery-task-meta-*"), "the worker has stored a result")
    fill_reserve(nodes, other_worker, free_bytes=-10_000)

    other_worker.rename("hidden backlog", "shop:celery")
    free_memory_after_retries(nodes, other_worker)

    assert_each_job_runs_once(jobs)


@pytest.mark.parametrize("jobs", ["celery", "dramatiq", "sidekiq"], indirect=True)
def test_a_delayed_job_is_retried_although_producers_are_refused(
    nodes, url, other_worker, jobs, monkeypatch
):
    monkeypatch.setenv("FAILS_ONCE", "1")
    monkeypatch.setenv("DELAY", "1")
    send_backlog(jobs, url, 1)
    fill_reserve(nodes, other_worker, free_bytes=RESERVE_BYTES * 2 // 5)

    jobs.start(WORKERS[0], url)
    if jobs.name == "sidekiq":  # Its first retry would be due after at least 15 s.
        wait_until(lambda: other_worker.exists("retry"), "the job has failed")
        other_worker.zadd("retry", dict.fromkeys(other_worker.zrange("retry", 0, 0), 0), xx=True)

    assert_each_job_runs_once(jobs)


@pytest.mark.parametrize("jobs", ["bullmq"], indirect=True)
def test_bullmq_finishes_a_job_on_a_new_connection(
    nodes, url, other_worker, jobs, monkeypatch, tmp_path
):
    monkeypatch.setenv("PAUSABLE", "1")
    (tmp_path / "paused").touch()
    send_backlog(jobs, url, 1)
    jobs.start(WORKERS[0], url)
    wait_until(jobs.runs, "the job has begun")
    fill_reserve(nodes, other_worker, free_bytes=RESERVE_BYTES // 8)

    assert other_worker.client_kill_filter(_type="normal", skipme=True)
    (tmp_path / "paused").unlink()

    wait_until(lambda: other_worker.exists("bull:jobs:completed"), "the job is completed")
    assert_each_job_runs_once(jobs)


def test_huey_repeats_a_waiting_write_after_its_socket_timeout(nodes, url, other_worker):
    with (
        redis.from_url(url, socket_timeout=0.5, retry=Retry(NoBackoff(), 100)) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        huey = RedisHuey(connection_pool=client.connection_pool, blocking=False)
        task = huey.task()(len)
        fill_reserve(nodes, other_worker, free_bytes=-10_000)
        huey.dequeue()

        before = nodes.count_refusals()
        sent = pool.submit(task, "the next task of a pipeline")
        wait_until(lambda: nodes.count_refusals() > before + 10 or sent.done(), "it has timed out")
        other_worker.delete("first")

        sent.result(BOUND_S)
        assert huey.pending_count()


def test_a_huey_worker_that_postpones_a_backlog_leaves_room_for_a_due_task(nodes, url):
    def postpone_backlog():
        while message := huey.dequeue():
            huey.execute(message)

    with redis.from_url(url, socket_timeout=BOUND_S) as client, ThreadPoolExecutor(1) as pool:
        huey = RedisHuey(connection_pool=client.connection_pool, blocking=False)
        task = huey.task()(len)
        huey.add_schedule(task.s(bytes(JOB_BYTES)))
        [due] = huey.read_schedule()
        for _ in range(200):
            task(bytes(5_000), delay=3_600)
        pool.submit(postpone_backlog)
        try:
            wait_until(lambda: nodes.count_refusals() > 3, "the worker waits")

            huey.enqueue(due)

            assert due in huey.pending()
        finally:
            client.flushdb()
