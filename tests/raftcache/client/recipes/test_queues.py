"""Work queues of both clients, against a real cluster."""

import asyncio
import itertools
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import timedelta

import pytest

from raftcache.client import (
    AsyncClient,
    Client,
    Conflict,
    Fenced,
    Get,
    Incr,
    OverQuota,
    Set,
    Timeout,
    Undecodable,
    Unsupported,
)
from raftcache.client.recipes import AsyncWorkQueue, QueueStats, WorkQueue, job_store
from raftcache.client.requests.steps import Changed, Within
from tests.support.clients import Face

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes

CALL_S = 120.0


class Worker:
    """A client of either kind with a queue, whose methods block."""

    def __init__(self, client, loop, name, max_attempts):
        self.loop = loop
        self.cache = Face(client, loop)
        kind = WorkQueue if loop is None else AsyncWorkQueue
        self.queue = Face(kind(client, name, max_attempts=max_attempts), loop)

    def get(self, timeout=0):
        job = self.queue.get(timeout)
        return job and Face(job, self.loop)

    def drain(self):
        values = []
        while job := self.get():
            values.append(job.value)
            job.ack()
        return values

    def in_block(self, job, function):
        if self.loop is None:
            with job.inner:
                return function()

        async def block():
            async with job.inner:
                result = function()
                return await result if asyncio.iscoroutine(result) else result

        return self.cache.run(block())

    def spy(self, on_step):
        """Call a function after each step of the client, which may raise an error."""
        perform = self.cache.inner._perform_step

        def blocking(step, deadline):
            result = perform(step, deadline)
            on_step(step, result)
            return result

        async def awaiting(step, deadline):
            result = await perform(step, deadline)
            on_step(step, result)
            return result

        self.cache.inner._perform_step = blocking if self.loop is None else awaiting


@pytest.fixture(params=["sync", "async"])
def connect(request, raft_cluster):
    with ExitStack() as stack:
        loop = None if request.param == "sync" else stack.enter_context(asyncio.Runner()).get_loop()

        def make(name="mail", max_attempts=3, codec="json", **options):
            kind = Client if loop is None else AsyncClient
            client = kind(
                raft_cluster.endpoints, timeout=CALL_S, session_ttl=600, codec=codec, **options
            )
            stack.callback(Face(client, loop).close)
            return Worker(client, loop, name, max_attempts)

        yield make


def test_jobs_are_taken_in_order_and_leave_only_the_counter(connect):
    worker = connect()
    ids = [worker.queue.put({"to": "ada"}), *worker.queue.put_many(range(11))]

    assert ids == [*range(1, 13)]
    assert worker.queue.stats() == QueueStats(waiting=12, claimed=0, failed=0)
    assert worker.drain() == [{"to": "ada"}, *range(11)]
    assert worker.cache.count() == 1


def test_put_many_takes_more_jobs_and_bytes_than_one_request(connect):
    worker = connect(codec="bytes")
    values = [b"x" * 2**20] * 5 + [b""] * 1_001

    assert worker.queue.put_many(iter(values)) == [*range(1, 1_007)]
    assert [worker.get().value for _ in range(6)] == values[:6]
    assert worker.queue.stats() == QueueStats(1_000, 6, 0)


def test_claimed_job_goes_to_another_worker_only_after_the_session_has_ended(connect):
    first, second = connect(), connect()
    first.queue.put_many(["ab", "c"])
    first.get()

    assert second.get().value == "c"
    assert second.get(timeout=0.05) is None
    first.cache.close()
    job = second.get(timeout=CALL_S)
    assert (job.value, job.attempt) == ("ab", 2)


def test_ack_and_its_writes_are_one_transaction(connect):
    worker = connect()
    worker.queue.put("job")
    job = worker.get()

    with pytest.raises(Conflict):
        job.ack([Incr("done"), Set("result", 1, if_mod_rev=99)])
    assert (worker.cache.get("done"), worker.queue.stats()) == (None, QueueStats(0, 1, 0))

    result = job.ack([Incr("done"), Set("result", {"a": 1}), Get("result")])
    assert (len(result.results), result.results[2].value) == (3, {"a": 1})
    with pytest.raises(Fenced, match="job 1 of 'mail' was acknowledged before"):
        job.ack([Incr("done")])
    assert (worker.cache.get("done"), worker.queue.stats()) == (1, QueueStats(0, 0, 0))


def test_worker_that_lost_its_claim_changes_nothing(connect):
    first, second = connect(), connect()
    first.queue.put("job")
    lost = first.get()
    first.cache.delete(lost.fence.key)  # as the end of its session does
    job = second.get()

    with pytest.raises(Fenced, match="no longer claimed"):
        lost.ack([Incr("done")])
    with pytest.raises(Fenced):
        first.cache.set("done", 1, fence=lost.fence)
    lost.release()

    assert job.ack([Incr("done")]).results == (1,)


def test_block_acknowledges_its_job_or_releases_it_after_an_exception(connect):
    worker = connect()
    worker.queue.put_many(["a", "b"])

    with pytest.raises(ZeroDivisionError):
        worker.in_block(worker.get(), lambda: 1 / 0)
    job = worker.get()
    assert (job.value, job.attempt) == ("a", 2)
    worker.in_block(job, lambda: None)
    job = worker.get()
    worker.in_block(job, lambda: job.inner.ack([Incr("done")]))

    assert worker.queue.stats() == QueueStats(0, 0, 0)


@pytest.mark.parametrize("failure", ["release", "close"])
def test_job_is_set_aside_after_exactly_max_attempts(connect, failure):
    observer = connect()
    observer.queue.put_many(["bad", "good"])
    for attempt in (1, 2, 3):
        worker = connect()
        job = worker.get(CALL_S)
        assert (job.value, job.attempt) == ("bad", attempt)
        job.release() if failure == "release" else worker.cache.close()
        observer.cache.until(lambda: observer.queue.stats().claimed == 0)

    assert observer.drain() == ["good"]
    assert observer.queue.stats() == QueueStats(0, 0, 1)
    assert [(job.id, job.value) for job in observer.queue.failed()] == [(1, "bad")]


def test_only_failed_jobs_can_be_retried_or_discarded(connect):
    worker = connect(max_attempts=1)
    queue = worker.queue
    queue.put_many(["a", "b", "c", "d"])
    worker.get()
    worker.get().release()
    worker.get().release()

    assert [job.value for job in queue.failed(limit=1)] == ["b"]
    assert not any(queue.retry(job_id) or queue.discard(job_id) for job_id in (1, 4, 5))
    assert (queue.retry(2), queue.discard(3)) == (True, True)
    assert (worker.drain(), queue.failed()) == (["b", "d"], [])


def test_undecodable_job_fails_in_its_block(connect):
    connect(codec="bytes").queue.put(b"\xff")
    worker = connect(max_attempts=1)
    job = worker.get()

    with pytest.raises(Undecodable):
        worker.in_block(job, lambda: job.value)

    assert [job.id for job in worker.queue.failed()] == [1]


def test_names_with_slashes_are_different_queues(connect):
    names = ["a", "a/state", "a/data", "/a"]
    for name in names:
        connect(name).queue.put(name)

    assert [connect(name).drain() for name in names] == [[name] for name in names]


def test_idle_worker_waits_in_a_watch_without_other_requests(connect, raft_cluster):
    worker, steps = connect(), []
    worker.spy(lambda step, _: steps.append(type(step)))
    assert worker.get(timeout=1) is None
    assert steps.count(Within) <= 6  # two reads around each watch, which may end 1 ms early
    assert steps.count(Changed) <= 2

    producer = WorkQueue(raft_cluster.client(timeout=CALL_S), "mail")
    later = threading.Timer(0.1, producer.put, [b"1"])
    later.start()
    assert worker.get(timeout=None).value == 1
    later.join()


def test_get_reads_few_keys_however_many_jobs_wait_or_are_claimed(connect, monkeypatch):
    monkeypatch.setattr(job_store, "SCANNED_MAX", 5)
    worker, read = connect(), []
    worker.queue.put_many(range(500))
    jobs = [worker.get() for _ in range(30)]
    worker.spy(lambda _, result: read.extend(getattr(result, "items", ())))

    assert worker.get().value == 30
    assert len(read) <= 3
    jobs[7].release()
    assert [worker.get().value, worker.get().value] == [7, 31]


def test_get_finds_a_job_behind_more_claims_than_a_page_has(connect, monkeypatch):
    monkeypatch.setattr("raftcache.client.requests.specs.PAGE_LIMIT", 3)
    worker = connect()
    worker.queue.put_many(range(10))

    assert [worker.get().value for _ in range(10)] == [*range(10)]
    assert worker.get() is None


def test_claim_whose_reply_was_lost_is_released(connect):
    worker, other = connect(), connect()
    worker.queue.put("job")

    def lose_reply(step, _result):
        if isinstance(step, Within) and step.spec.op == "txn":
            raise Timeout("no reply")

    worker.spy(lose_reply)
    with pytest.raises(Timeout):
        worker.get()

    assert other.get(CALL_S).value == "job"


def test_queue_of_a_namespace_has_its_keys_codec_and_writes_there(connect):
    outside = connect(codec="bytes")
    shop = outside.cache.namespace("shop/", codec="msgpack")
    worker = Worker(shop, outside.loop, "mail", 1)
    assert worker.get(timeout=timedelta(milliseconds=10)) is None
    Face(shop.queue("mail"), outside.loop).put_many([{"a": 1}, "b"])

    assert outside.get() is None
    worker.get().release()
    job = worker.get()
    worker.cache.set("fenced", [1], fence=job.fence)
    outside.cache.set("plain", "1")
    assert worker.cache.range("").items[0].key == b"fenced"  # no key of the queue is undecodable
    job.ack([Set("sent", job.value)])

    assert outside.cache.get("shop/sent") == b"\xa1b"
    assert [job.value for job in worker.queue.failed()] == [{"a": 1}]
    assert outside.cache.count("shop/") == outside.cache.count() - 1


def test_invalid_arguments_are_refused(connect):
    queue = connect().queue
    for call, error, message in [
        (lambda: connect(""), ValueError, "name is empty"),
        (lambda: connect(max_attempts=0), ValueError, "max_attempts is 0"),
        (lambda: queue.put_many("abc"), TypeError, "use put for one job"),
        (lambda: queue.get("1"), TypeError, "timeout is '1'"),
        (lambda: queue.retry("1"), TypeError, "must be an integer"),
        (lambda: queue.failed(0), ValueError, "limit is 0"),
        (lambda: pickle.dumps(queue.inner), TypeError, "a queue of the same name"),
        (lambda: connect(exactly_once=False).get(), Unsupported, "no session"),
    ]:
        with pytest.raises(error, match=message):
            call()


def test_queue_needs_a_client_of_its_kind(dead_endpoint):
    async_cache = AsyncClient(dead_endpoint)
    with pytest.raises(TypeError, match="use AsyncWorkQueue"):
        WorkQueue(async_cache, "mail")
    asyncio.run(async_cache.close())
    with Client(dead_endpoint) as cache, pytest.raises(TypeError, match="use WorkQueue"):
        AsyncWorkQueue(cache, "mail")


def test_concurrent_workers_take_each_job_once_and_in_order(raft_cluster):
    async def work(queue):
        taken = []
        while job := await queue.get(timeout=0):
            async with job:
                taken.append(job.value)
        return taken

    async def main():
        async with AsyncClient(raft_cluster.endpoints, timeout=CALL_S, codec="json") as cache:
            queue = AsyncWorkQueue(cache, "mail")
            await queue.put_many(range(100))
            return await asyncio.gather(*(work(queue) for _ in range(16)))

    taken = asyncio.run(main())

    assert sorted(itertools.chain(*taken)) == [*range(100)]
    assert all(values == sorted(values) for values in taken)


DYING_WORKER = """
import os, signal, sys
from raftcache.client import Client
from raftcache.client.recipes import WorkQueue
WorkQueue(Client(sys.argv[1], timeout=120, session_ttl=3), "mail", max_attempts=99).get()
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_each_job_takes_effect_once_while_leaders_and_workers_are_killed(raft_cluster):
    cache = raft_cluster.client(timeout=CALL_S)
    queue = WorkQueue(cache, "mail", max_attempts=99)
    ids = queue.put_many([b""] * 10)
    for _ in range(2):
        command = [sys.executable, "-c", DYING_WORKER, ",".join(raft_cluster.endpoints)]
        subprocess.run(command, check=False)
    has_all_jobs = threading.Event()

    def work():
        own = WorkQueue(raft_cluster.client(timeout=CALL_S), "mail", max_attempts=99)
        while not has_all_jobs.is_set() or own.stats() != QueueStats(0, 0, 0):
            if job := own.get(timeout=0.2):
                with suppress(Fenced):
                    job.ack([Incr(f"done/{job.id}"), Incr("repeated", job.attempt - 1)])

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work) for _ in range(3)]
        try:
            for _ in range(2):
                ids += queue.put_many([b""] * 60)
                raft_cluster.kill_leader()
                ids += [queue.put(b"") for _ in range(5)]
                raft_cluster.start()
        finally:
            has_all_jobs.set()
        for worker in workers:
            worker.result()

    assert {item.key: item.value for item in cache.items("done/")} == {
        b"done/%d" % job_id: b"1" for job_id in ids
    }
    assert cache.incr("repeated", 0) >= 1


@pytest.mark.raft_cluster(
    nodes=1, settings={"cache": {"max_bytes": "1MiB", "eviction": "allkeys-lru"}}
)
def test_queue_that_fills_the_cache_loses_no_job_and_can_be_emptied(connect):
    worker, ids = connect(max_attempts=1, codec="bytes"), []
    for size in (50_000, 2_000, 0):
        with suppress(OverQuota):
            while True:
                ids.append(worker.queue.put(b"x" * size))
                worker.cache.set(f"other/{ids[-1]}", b"x" * size)

    worker.get().release()

    assert len(worker.drain()) == len(ids) - 1
    assert [job.id for job in worker.queue.failed()] == ids[:1]
