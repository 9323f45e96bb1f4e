"""A full job database refuses the writes of producers, but accepts the writes of workers."""

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing
from datetime import timedelta
from functools import partial
from uuid import uuid4

import dramatiq
import pytest
import redis
import rq
from celery import Celery
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker
from dramatiq.results.backends import RedisBackend
from huey import PriorityRedisHuey, RedisHuey
from taskiq_redis import RedisStreamBroker

from raftcache.gateway.redis.blocking import unacknowledged
from tests.support.lua import needs_lua
from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

MIB = 1024 * 1024
NEVER_EVICT = ["redis/14/", "redis/15/"]
JOB = "j" * 5_000
PRODUCERS = {
    "list": lambda client: client.lpush("queue", JOB),
    "list like a log of BullMQ": lambda client: client.rpush("app:user:7:logs", JOB),
    "script": lambda client: client.eval("redis.call('lpush', KEYS[1], ARGV[1])", 1, "queue", JOB),
    "unique": lambda client: client.pipeline().lrem("queue", 1, "j").lpush("queue", JOB).execute(),
    "sorted set": lambda client: client.zadd("later", {f"{uuid4()}{JOB}": 1}),
    "stream": lambda client: client.xadd("stream", {"job": JOB}),
}


@pytest.fixture(
    scope="module",
    params=[{"max_bytes": MIB}, {"max_bytes": 4 * MIB, "max_job_percent": 25}],
    ids=["cache", "share"],
)
def nodes(request, tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes"), 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT, **request.param})
        nodes.start()
        yield nodes


@pytest.fixture(scope="module")
def gateway(nodes):
    with RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as started:
        yield started


@pytest.fixture
def connect(gateway):
    new_client = partial(redis.Redis.from_url, f"{gateway.redis_url}/15", socket_timeout=BOUND_S)
    with new_client() as client:
        client.flushall()
        client.zadd("schedule", {"due": 1})
        client.lpush("queue", *[JOB] * 180)
    return new_client


def fill(connect, write):
    """Write on several connections concurrently, until each connection gets an OOM error."""

    def until_refused(_number):
        with connect() as client, pytest.raises(redis.OutOfMemoryError):  # noqa: PT012
            for _ in range(100):
                write(client)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(until_refused, range(4)))


@pytest.mark.parametrize("producer", PRODUCERS)
@needs_lua
def test_no_producer_uses_up_what_workers_need(connect, producer):
    with connect() as scheduler, connect() as worker, connect() as other:
        assert scheduler.eval("return redis.call('zrem', KEYS[1], 'due')", 1, "schedule")
        assert worker.brpop("queue")
        fill(connect, PRODUCERS[producer])

        assert scheduler.lpush("queue", JOB)
        assert worker.lpush("queue", JOB)
        assert other.set("result", JOB)
        assert worker.zadd("retries", {JOB: 1})
        assert worker.brpoplpush("queue", "active")
        with pytest.raises(redis.OutOfMemoryError):
            other.lpush("queue", f'{{"parent_id": "1", "body": "{JOB}"}}')


def test_results_leave_room_for_the_record_of_a_popped_celery_task(connect):
    fill(connect, lambda client: client.set(f"{uuid4()}", JOB))
    with connect() as client:
        record = client.pipeline().zadd("unacked_index", {"tag": 1}).hset("unacked", "tag", JOB)
        assert record.execute() == [1, 1]


def test_a_worker_records_a_job_whose_unacknowledged_pop_has_used_up_the_reserve(connect):
    with connect() as worker:
        assert worker.rpop("empty") is None
        worker.rpush("queue", 20 * JOB)
        fill(connect, lambda client: client.set(f"{uuid4()}", JOB))
        worker.hset("unacked", "earlier", 20 * JOB)

        _, job = worker.brpop("queue")

        assert worker.hset("unacked", "tag", job)


def test_workers_record_more_popped_jobs_than_fit_into_the_reserve(connect, monkeypatch):
    """The pops wait for the records, so the records must not wait for the memory of the pops."""
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", 10_000)
    with connect() as client:
        client.delete("queue")
    fill(connect, lambda client: client.lpush("large", 4 * JOB))
    with ExitStack() as stack:
        workers = [stack.enter_context(connect()) for _ in range(40)]
        jobs = [worker.brpop("large")[1] for worker in workers]

        for tag, (worker, job) in enumerate(zip(workers, jobs, strict=True)):
            assert worker.hset("unacked", str(tag), job)


def test_results_leave_room_for_the_registration_of_a_new_worker(connect):
    fill(connect, lambda client: client.set(f"{uuid4()}", JOB))
    with connect() as client:
        assert client.zadd("shop:_kombu.binding_deadlines", {JOB: 1})
        assert client.set("shop:unacked_mutex", JOB)
        assert client.zadd("shop:__heartbeats__", {JOB: 1})


def test_a_connection_that_has_only_waited_for_a_job_is_a_worker(connect):
    fill(connect, PRODUCERS["list"])
    with connect() as worker:
        assert worker.brpop("empty", 0.01) is None
        assert worker.lpush("queue", JOB)


@pytest.mark.parametrize("clock", [itertools.count, itertools.repeat], ids=["later", "same time"])
def test_each_connection_of_a_dramatiq_worker_may_enqueue(connect, clock, monkeypatch):
    # Within one millisecond, the heartbeat in a script changes nothing.
    monkeypatch.setattr("dramatiq.brokers.redis.current_millis", clock(1_000_000).__next__)
    message = dramatiq.Message("default", "task", (JOB,), {}, {})
    with connect() as of_sender, connect() as of_worker:
        sender, worker = RedisBroker(client=of_sender), RedisBroker(client=of_worker)
        sender.enqueue(message)
        assert worker.do_fetch("default", 1)
        fill(connect, PRODUCERS["list"])
        of_worker.connection_pool.disconnect()

        worker.enqueue(message)

        # The sender removes a dead worker during maintenance. The gateway must still treat the
        # sender as a producer.
        of_sender.zadd("dramatiq:__heartbeats__", {"dead": 1})
        of_sender.zrem("dramatiq:__heartbeats__", "dead")
        with pytest.raises(redis.OutOfMemoryError):
            sender.enqueue(message)


@pytest.mark.parametrize("database", [14, 15])
def test_a_new_gateway_learns_the_libraries_from_the_leader(nodes, connect, database):
    with connect() as client:
        for prefix in "az":  # These keys delay the scan.
            client.mset({f"{prefix}:celery:{number}": 1 for number in range(300)})
        client.zadd("shop:__heartbeats__", {"worker": 1})
        for prefix in ("first", "second"):
            client.hset(f"{prefix}:mail:meta", "opts.maxLenEvents", 1)
        client.hset("ruby:workers:heartbeat", "worker", 1)
        client.set("kiq:stat:processed:2026-01-01", 1)
        client.sadd("site_kombu.binding.mail", "mail")
    fill(connect, PRODUCERS["list"])
    writes_of_workers = [
        ("LPUSH", uuid4().hex, JOB),
        ("RPUSH", "first:mail:7:logs", JOB),
        ("RPUSH", "second:mail:7:logs", JOB),
        ("RPUSH", "ruby:failed", f'"failed_at": {JOB}'),
        ("LPUSH", "sitemail", f'"retries": 1, "delivery_tag": "{JOB}"'),
    ]

    with (
        RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as other,
        redis.from_url(f"{other.redis_url}/{database}", socket_timeout=BOUND_S) as worker,
        redis.from_url(f"{other.redis_url}/{database}", socket_timeout=BOUND_S) as client,
    ):
        worker.pipeline().incr("kiq:stat:processed").lpush("kiq:queue:mail", JOB).execute()
        for command in writes_of_workers:
            assert client.execute_command(*command)
        with pytest.raises(redis.OutOfMemoryError):
            client.rpush("shop:user:7:logs", JOB)


def fail(_padding):
    raise RuntimeError("this task always fails")


@pytest.fixture(params=[RedisHuey, PriorityRedisHuey])
def huey(request, connect):
    with connect() as client:
        yield request.param(connection_pool=client.connection_pool)


@pytest.mark.parametrize("count", [1, 3])
def test_hueys_scheduler_may_enqueue_due_tasks_on_new_connections(connect, huey, count):
    task = huey.task()(fail)
    for _ in range(count):
        huey.add_schedule(task.s(JOB))
    due = huey.read_schedule()
    fill(connect, PRODUCERS["sorted set"])

    for each in due:
        huey.storage.pool.disconnect()
        huey.enqueue(each)

    assert huey.pending_count() == count
    huey.storage.pool.disconnect()
    with pytest.raises(redis.OutOfMemoryError):
        task(2 * JOB)


def test_a_huey_task_may_enqueue_on_the_connection_of_an_idle_scheduler(connect, huey):
    assert not huey.read_schedule()
    fill(connect, PRODUCERS["sorted set"])

    huey.task()(fail)(2 * JOB)

    assert huey.pending_count() == 1


def test_a_huey_task_is_retried_on_a_new_connection(connect, huey):
    fill(connect, PRODUCERS["sorted set"])

    huey.execute(huey.task(retries=1)(fail).s(2 * JOB))

    assert huey.pending_count() == 1


def test_concurrent_producers_stay_within_the_limit(connect):
    fill(connect, PRODUCERS["list"])
    with connect() as client:
        used = client.memory_usage("queue") + client.memory_usage("schedule")
    assert MIB - 2 * len(JOB) < used <= MIB


@pytest.mark.parametrize("is_blocking", [True, False], ids=["blocking", "polling"])
def test_a_huey_task_may_enqueue_on_the_connection_of_an_idle_worker(connect, is_blocking):
    with connect() as client:
        huey = RedisHuey(connection_pool=client.connection_pool, blocking=is_blocking)
        huey.storage.read_timeout = 0.01
        task = huey.task()(len)
        assert huey.dequeue() is None
        fill(connect, PRODUCERS["list"])

        huey.execute(task.s(JOB).then(task, 2 * JOB))

        assert huey.pending_count() == 1


def test_a_taskiq_task_is_retried_on_the_connection_that_has_acknowledged_it(gateway, connect):
    async def retry():
        broker = RedisStreamBroker(f"{gateway.redis_url}/15?socket_timeout={BOUND_S}")
        task = broker.register_task(fail)
        await broker.startup()
        await task.kiq(JOB)
        async with aclosing(broker.connection_pool), aclosing(broker.listen()) as messages:
            message = await anext(messages)
            fill(connect, PRODUCERS["stream"])
            await broker.connection_pool.disconnect()
            await message.ack()
            await task.kiq(2 * JOB)

    asyncio.run(retry())

    with connect() as client:
        assert client.xlen("taskiq") == 2


@pytest.mark.parametrize("count", [1, 3])
def test_rq_may_enqueue_the_jobs_that_it_has_removed_from_a_registry(connect, count):
    with connect() as client:
        queue = rq.Queue(connection=client)
        jobs = [queue.enqueue_in(timedelta(hours=1), len, "") for _ in range(count)]
        fill(connect, PRODUCERS["sorted set"])

        for job in jobs:
            queue.scheduled_job_registry.remove(job)
        for job in jobs:
            queue.enqueue_job(job)

        assert queue.count == count


@pytest.fixture
def other_url(nodes):
    """The job database at a gateway that has served no worker and knows no library."""
    with RedisGateway(nodes.endpoints, never_evict=NEVER_EVICT) as other:
        yield f"{other.redis_url}/15"


def test_dramatiq_stores_a_result_through_another_gateway(connect, other_url):
    message = dramatiq.Message("default", "task", (), {}, {})
    with connect() as client, redis.from_url(other_url, socket_timeout=BOUND_S) as of_results:
        RedisBroker(client=client).enqueue(message)
        fill(connect, PRODUCERS["list"])
        results = RedisBackend(client=of_results)

        results.store_result(message, 2 * JOB, ttl=600_000)

        assert results.get_result(message) == 2 * JOB


@pytest.mark.parametrize("remedy", [("LPOP", "empty"), ("DEL", "queue")], ids=["worker", "memory"])
def test_the_next_task_of_a_celery_chain_waits_at_another_gateway(
    nodes, connect, other_url, remedy
):
    fill(connect, PRODUCERS["list"])
    with (
        Celery(broker=other_url, set_as_current=False) as app,
        app.connection_for_write() as connection,
        redis.from_url(other_url, socket_timeout=BOUND_S) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        before = nodes.count_refusals()
        sent = pool.submit(app.send_task, "next", [JOB], parent_id="1", connection=connection)
        wait_until(lambda: nodes.count_refusals() > before + 3 or sent.done(), "it is retried")

        client.execute_command(*remedy)

        try:
            sent.result(BOUND_S)
        finally:
            client.delete("queue")  # Otherwise a failed test would wait for the thread forever.
        assert client.llen("celery") == 1


def test_a_dramatiq_worker_may_enqueue_in_a_script_that_maintenance_makes_large(connect):
    message = dramatiq.Message("default", "task", (2 * JOB,), {}, {})
    abandoned = range(1_500)
    with connect() as client:
        worker = RedisBroker(client=client, maintenance_chance=0)
        worker.enqueue(message)
        assert worker.do_fetch("default", 1)
        client.zadd("dramatiq:__heartbeats__", {"dead": 1})
        client.sadd("dramatiq:__acks__.dead.default", *abandoned)
        client.hset("dramatiq:default.msgs", mapping=dict.fromkeys(abandoned, ""))
        fill(connect, PRODUCERS["list"])
        client.connection_pool.disconnect()
        worker.maintenance_chance = MAINTENANCE_SCALE

        worker.enqueue(message)

        assert client.llen("dramatiq:default") == len(abandoned) + 1
