"""A planned stop waits for the due jobs that a scheduler has removed, and for nothing else."""

import asyncio
import json
import random
import socket

import pytest
from huey import MemoryHuey
from huey.serializer import Serializer, SignedSerializer
from huey.storage import SCHEDULE_POP_LUA

from raftcache.gateway.redis.backend import due_jobs
from raftcache.gateway.settings import SchedulerWait
from raftcache.job_systems.schedulers import scheduler_of
from tests.support.fake_node import refusal
from tests.support.lua import require_lua
from tests.support.redis_cluster import JOBS, is_write, mentions, read
from tests.support.redis_gateway import command
from tests.support.waiting import BOUND_S, wait_until

SCHEDULE, QUEUE = "huey.schedule.shop", "huey.redis.shop"
SIDEKIQ_POP = """
local jobs = redis.call("zrangebyscore", KEYS[1], "-inf", ARGV[1], "limit", 0, 1)
if jobs[1] then redis.call("zrem", KEYS[1], jobs[1]) return jobs[1] end"""
LONG_SECONDS = 1_000


@pytest.fixture(autouse=True)
def _only_the_test_lets_time_pass(monkeypatch):
    require_lua()
    for name in ("SILENT_SECONDS", "RECONNECT_SECONDS", "HOLD_SECONDS"):
        monkeypatch.setattr(due_jobs, name, LONG_SECONDS)


@pytest.fixture
def wire(cluster):
    return cluster.connect(JOBS)


def huey_tasks(count, argument="", **options):
    """Return each task as it is scheduled, and as the scheduler pushes it."""
    huey = MemoryHuey(**options)
    mail = huey.task(name="mail", expires=60)(lambda _text: None)
    tasks = [mail.s(argument) for _ in range(count)]
    scheduled = [huey.serialize_task(task) for task in tasks]
    for task in tasks:
        task.resolve_expires(utc=True)
    return scheduled, [huey.serialize_task(task) for task in tasks]


def schedule(wire, jobs, key=SCHEDULE):
    assert wire.ask("ZADD", key, *(part for job in jobs for part in (1, job))).startswith(b":")


def remove(wire, jobs):
    schedule(wire, jobs)
    assert wire.ask("EVAL", SCHEDULE_POP_LUA, 1, SCHEDULE, 2).startswith(b"*%d" % len(jobs))


def remove_job_of_sidekiq(wire, key="schedule"):
    """Return the pipeline that pushes the job."""
    job = {"class": "Mail", "args": [], "jid": "0123456789abcdef01234567"}
    schedule(wire, [json.dumps(job, separators=(",", ":"))], key)
    assert b"jid" in wire.ask("EVAL", SIDEKIQ_POP, 1, key, 2)
    pushed = json.dumps(job | {"enqueued_at": 2}, separators=(",", ":"))
    return command("SADD", "queues", "default") + command("LPUSH", "queue:default", pushed)


def hold(cluster):
    async def in_gateway():
        return cluster.gateway._gateway.hold_schedulers()

    return asyncio.run_coroutine_threadsafe(in_gateway(), cluster.gateway._loop).result(BOUND_S)


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("push", [("LPUSH", QUEUE), ("ZADD", QUEUE, 0)], ids=["list", "priority"])
def test_a_stop_waits_until_the_last_push_on_any_connection(cluster, database, push):
    scheduled, pushed = huey_tasks(3)
    remove(cluster.connect(database), scheduled)

    for left, job in zip((3, 2, 1), pushed, strict=True):
        assert hold(cluster) == SchedulerWait(left, "")
        cluster.connect(database).ask(*push, job)

    assert hold(cluster) is None


@pytest.mark.parametrize(
    "serializer",
    [
        Serializer(),
        Serializer(pickle_protocol=3),
        Serializer(compression=True),
        Serializer(compression=True, use_zlib=True),
        SignedSerializer("s", compression=True),
    ],
)
@pytest.mark.parametrize("size", [0, 40_000])
@pytest.mark.parametrize("has_priorities", [False, True])
def test_only_the_push_of_a_removed_job_counts(cluster, wire, serializer, size, has_priorities):
    def push(key, job):
        if has_priorities:  # Huey puts the time in microseconds before the job.
            return wire.ask("ZADD", key, 0, (1_800_000_000 * 10**6).to_bytes(8) + job)
        return wire.ask("LPUSH", key, job)

    argument = random.Random(0).randbytes(size)
    [scheduled, _], [pushed, other] = huey_tasks(2, argument, serializer=serializer)
    remove(wire, [scheduled])

    push(QUEUE, other)
    push("elsewhere", pushed)
    assert hold(cluster) == SchedulerWait(1, "")

    assert push(QUEUE, pushed).startswith(b":")
    assert hold(cluster) is None


def test_jobs_without_a_readable_id_are_counted(cluster, wire):
    remove(wire, ["encrypted", "also encrypted"])

    cluster.connect(JOBS).ask("LPUSH", QUEUE, "encrypted by a producer")
    wire.ask("LPUSH", QUEUE, "encrypted again")

    assert hold(cluster) == SchedulerWait(1, "")


def test_a_task_can_have_an_id_of_the_user():
    huey = MemoryHuey()
    mail = huey.task(name="mail")(lambda: None)
    jobs = [huey.serialize_task(mail.s(id=name)) for name in ("a", "b", "a")]

    first, second, third = map(scheduler_of(SCHEDULE.encode()).id_of, jobs)

    assert first == third != second


@pytest.mark.parametrize("key", ["schedule", "retry", "shop:retry"])
def test_a_stop_waits_for_sidekiq(cluster, wire, key):
    push = remove_job_of_sidekiq(wire, key)
    assert hold(cluster) == SchedulerWait(1, "")

    wire.send(push)
    read(wire, 2)

    assert hold(cluster) is None


def test_other_scripts_on_a_schedule_delay_no_stop(cluster, wire):
    schedule(wire, huey_tasks(1)[0])
    schedule(wire, ["no job of Sidekiq"], "schedule")

    wire.ask("EVAL", "return redis.call('zrange', KEYS[1], 0, -1)", 1, SCHEDULE)
    wire.ask("EVAL", SCHEDULE_POP_LUA, 1, SCHEDULE, 0)
    wire.ask("EVAL", SIDEKIQ_POP, 1, "schedule", 2)

    assert hold(cluster) is None


def test_a_stop_waits_for_a_removal_in_flight(cluster, wire):
    schedule(wire, huey_tasks(2)[0])
    cluster.delay(lambda request: is_write(request) and mentions(SCHEDULE)(request))
    wire.send(command("EVAL", SCHEDULE_POP_LUA, 1, SCHEDULE, 2))
    cluster.await_delayed()

    assert hold(cluster) == SchedulerWait(0, "")

    cluster.recover()
    wire.read()
    assert hold(cluster) == SchedulerWait(2, "")


@pytest.mark.parametrize("count", [1, 3_000])
def test_schedulers_get_no_jobs_until_an_announced_stop_has_lapsed(cluster, wire, count):
    schedule(wire, huey_tasks(count)[0])
    wire.ask("LPUSH", QUEUE, "job")
    poll = "EVAL", SCHEDULE_POP_LUA, 1, SCHEDULE, 2

    assert hold(cluster) is None

    assert (
        wire.ask(*poll)
        == b"-ERR the gateway is stopping: send it again later; nothing was changed\r\n"
    )
    assert wire.ask("RPOP", QUEUE) == b"$3\r\njob\r\n"
    cluster.advance(LONG_SECONDS)
    assert wire.ask(*poll).startswith(b"*%d\r\n" % count)


def test_producers_do_not_keep_a_silent_scheduler_awaited(cluster, wire):
    [scheduled, _], [_, other] = huey_tasks(2)
    remove(wire, [scheduled])

    cluster.advance(LONG_SECONDS / 2)
    wire.ask("LPUSH", QUEUE, other)
    assert hold(cluster)
    cluster.advance(LONG_SECONDS / 2)

    assert hold(cluster) is None


def test_each_push_renews_the_wait(cluster, wire):
    scheduled, pushed = huey_tasks(3)
    remove(wire, scheduled)

    for job in pushed[:2]:
        wire.ask("LPUSH", QUEUE, job)
        cluster.advance(LONG_SECONDS * 0.6)

    assert hold(cluster) == SchedulerWait(1, "")


def test_a_scheduler_that_has_disconnected_is_given_up(cluster, wire, monkeypatch):
    monkeypatch.setattr(due_jobs, "RECONNECT_SECONDS", 0)
    remove(wire, huey_tasks(1)[0])
    assert hold(cluster)

    wire.socket.shutdown(socket.SHUT_RDWR)

    wait_until(lambda: hold(cluster) is None, "the scheduler is given up")


@pytest.mark.parametrize("library", ["huey", "sidekiq"])
@pytest.mark.parametrize("lack", ["no_space", "over_quota", "majority"])
def test_a_push_that_waits_names_its_obstacle(cluster, wire, monkeypatch, library, lack):
    monkeypatch.setattr(due_jobs, "SILENT_SECONDS", 0)
    if library == "huey":
        scheduled, [pushed] = huey_tasks(1)
        remove(wire, scheduled)
        push = command("LPUSH", QUEUE, pushed)
    else:
        push = remove_job_of_sidekiq(wire)
    if lack == "majority":
        cluster.lose_majority()
    else:
        cluster.answer(is_write, refusal(lack, "no", has_job_reserve=True))

    def find_obstacle():
        if lack == "majority":
            cluster.pass_deadlines()
        return (wait := hold(cluster)) and wait.obstacle

    wire.send(push)
    obstacle = wait_until(find_obstacle, "the push waits")

    assert ("majority" if lack == "majority" else "space") in obstacle
    cluster.recover()
    assert set(read(wire, 1 if library == "huey" else 2)) == {b":1\r\n"}
    assert hold(cluster) is None


def test_the_earliest_removals_are_forgotten_beyond_the_limit(cluster, monkeypatch):
    monkeypatch.setattr(due_jobs, "JOBS_MAX", 5)

    for count in (1, 2, 3, 4):
        remove(cluster.connect(JOBS), huey_tasks(count)[0])

    assert hold(cluster) == SchedulerWait(2 + 3 + 4, "")
