"""Work queues of both clients, against the real server."""

import asyncio
import itertools
import pickle
import threading
from contextlib import suppress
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
from raftcache.client.recipes import AsyncWorkQueue, QueueStats, WorkQueue
from raftcache.client.requests.steps import Changed, Within
from tests.support.clients import Blocking
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .queue_worker import Worker


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


@pytest.fixture
def start(connect):
    """Return a function that creates a worker with a client of its own."""

    def make(name="mail", max_attempts=3, codec="json", **options):
        return Worker(connect(codec=codec, **options), name, max_attempts)

    return make


@pytest.fixture
def other(node, variant):
    """The queue of a blocking client, which a test can use in the middle of another call."""
    with Client(node.endpoint, timeout=BOUND_S) as client:
        yield client.namespace("" if variant == "plain" else "shop/").queue("mail", max_attempts=99)


def test_jobs_are_taken_in_order_and_leave_only_the_counter(start):
    worker = start()
    ids = [worker.queue.put({"to": "ada"}), *worker.queue.put_many(range(11))]

    assert ids == list(range(1, 13))
    assert worker.queue.stats() == QueueStats(waiting=12, claimed=0, failed=0)
    assert worker.drain() == [{"to": "ada"}, *range(11)]
    assert worker.cache.count() == 1


@pytest.mark.parametrize("variant", ["plain"])
def test_put_many_takes_more_jobs_and_bytes_than_one_request(start):
    worker = start(codec="bytes")
    values = [b"x" * 2**20] * 5 + [b""] * 1_001

    assert worker.queue.put_many(iter(values)) == list(range(1, 1_007))
    assert [worker.get().value for _ in range(6)] == values[:6]
    assert worker.queue.stats() == QueueStats(1_000, 6, 0)


def test_claimed_job_goes_to_another_worker_only_after_the_session_has_ended(start):
    first, second = start(), start()
    first.queue.put_many(["ab", "c"])
    first.get()

    assert second.get().value == "c"
    assert second.get(timeout=0.01) is None
    first.close()
    job = second.get(timeout=BOUND_S)
    assert (job.value, job.attempt) == ("ab", 2)


def test_ack_and_its_writes_are_one_transaction(start):
    worker = start()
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


def test_worker_that_lost_its_claim_changes_nothing(start):
    first, second = start(), start()
    first.queue.put("job")
    lost = first.get()
    first.cache.wrap(first.cache._root).delete(lost.fence.key)  # as the end of its session does
    job = second.get()

    with pytest.raises(Fenced, match="no longer claimed"):
        lost.ack([Incr("done")])
    with pytest.raises(Fenced):
        first.cache.set("done", 1, fence=lost.fence)
    lost.release()

    assert job.ack([Incr("done")]).results == (1,)


def test_block_acknowledges_its_job_or_releases_it_after_an_exception(start):
    worker = start()
    worker.queue.put_many(["a", "b"])

    with pytest.raises(ZeroDivisionError), worker.get():
        raise ZeroDivisionError
    job = worker.get()
    assert (job.value, job.attempt) == ("a", 2)
    with job:
        pass
    with (job := worker.get()):
        job.ack([Incr("done")])

    assert worker.queue.stats() == QueueStats(0, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["release", "close"])
def test_job_is_set_aside_after_exactly_max_attempts(start, failure):
    observer = start()
    observer.queue.put_many(["bad", "good"])
    for attempt in (1, 2, 3):
        worker = start()
        job = worker.get(BOUND_S)
        assert (job.value, job.attempt) == ("bad", attempt)
        job.release() if failure == "release" else worker.close()
        observer.cache.until(lambda: observer.queue.stats().claimed == 0)

    assert observer.drain() == ["good"]
    assert observer.queue.stats() == QueueStats(0, 0, 1)
    assert [(job.id, job.value) for job in observer.queue.failed()] == [(1, "bad")]


def test_only_failed_jobs_can_be_retried_or_discarded(start):
    worker = start(max_attempts=1)
    queue = worker.queue
    queue.put_many(["a", "b", "c", "d"])
    worker.get()
    worker.get().release()
    worker.get().release()

    assert [job.value for job in queue.failed(limit=1)] == ["b"]
    assert not any(queue.retry(job_id) or queue.discard(job_id) for job_id in (1, 4, 5))
    assert (queue.retry(2), queue.discard(3)) == (True, True)
    assert (worker.drain(), queue.failed()) == (["b", "d"], [])


def test_undecodable_job_fails_in_its_block(start):
    start(codec="bytes").queue.put(b"\xff")
    worker = start(max_attempts=1)
    job = worker.get()

    with pytest.raises(Undecodable), job:
        _ = job.value

    assert [job.id for job in worker.queue.failed()] == [1]


@pytest.mark.parametrize("variant", ["plain"])
def test_names_with_slashes_are_different_queues(start):
    names = ["a", "a/state", "a/data", "/a"]
    for name in names:
        start(name).queue.put(name)

    assert [start(name).drain() for name in names] == [[name] for name in names]


def test_idle_worker_waits_in_a_watch_without_other_requests(start, other):
    worker, steps = start(), []
    worker.spy(lambda step, _: steps.append(type(step)))
    assert worker.get(timeout=0.05) is None
    assert steps.count(Within) <= 6  # two reads around each watch, which may end 1 ms early
    assert steps.count(Changed) <= 2

    later = threading.Timer(0.02, other.put, [b"1"])
    later.start()
    assert worker.get(timeout=None).value == 1
    later.join()


def test_claim_whose_reply_was_lost_is_released(start):
    worker, other = start(), start()
    worker.queue.put("job")

    def lose_reply(step, _result):
        if isinstance(step, Within) and step.spec.op in {"txn", "claim_job"}:
            raise Timeout("no reply")

    worker.spy(lose_reply)
    with pytest.raises(Timeout):
        worker.get()

    worker.cache.until(lambda: other.queue.stats().claimed == 0)
    job = other.get()
    assert (job.value, job.attempt) == ("job", 1)


@pytest.mark.parametrize("end", ["ack", "release"])
def test_job_is_not_left_claimed_after_an_unknown_outcome(start, other, end):
    worker = start()
    worker.queue.put("job")
    job = worker.get()

    worker.lose_next_request()
    with pytest.raises(Timeout):
        getattr(job, end)()

    worker.cache.until(lambda: other.stats() == QueueStats(waiting=1, claimed=0, failed=0))


def test_queue_of_a_namespace_has_its_keys_codec_and_writes_there(start):
    outside = start(codec="bytes")
    shop = outside.cache.namespace("shop/", codec="msgpack")
    worker = Worker(outside.cache.wrap(shop), "mail", 1)
    assert worker.get(timeout=timedelta(milliseconds=10)) is None
    Blocking(shop.queue("mail"), outside.loop).put_many([{"a": 1}, "b"])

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


@pytest.mark.parametrize("variant", ["plain"])
def test_invalid_arguments_are_refused(start):
    queue = start().queue
    for call, error, message in [
        (lambda: start(""), ValueError, "name is empty"),
        (lambda: start(max_attempts=0), ValueError, "max_attempts is 0"),
        (lambda: queue.put_many("abc"), TypeError, "use put for one job"),
        (lambda: queue.get("1"), TypeError, "timeout is '1'"),
        (lambda: queue.retry("1"), TypeError, "must be an integer"),
        (lambda: queue.failed(0), ValueError, "limit is 0"),
        (lambda: pickle.dumps(queue.inner), TypeError, "a queue of the same name"),
        (lambda: start(exactly_once=False).get(), Unsupported, "no session"),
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


@pytest.mark.slow
def test_concurrent_workers_take_each_job_once_and_in_order(node):
    async def work(queue):
        taken = []
        while job := await queue.get(timeout=0):
            async with job:
                taken.append(job.value)
        return taken

    async def main():
        async with AsyncClient(node.endpoint, timeout=BOUND_S, codec="json") as cache:
            queue = AsyncWorkQueue(cache, "mail")
            await queue.put_many(range(40))
            return await asyncio.gather(*(work(queue) for _ in range(8)))

    taken = asyncio.run(main())

    assert sorted(itertools.chain(*taken)) == list(range(40))
    assert all(values == sorted(values) for values in taken)


@pytest.mark.slow
@pytest.mark.parametrize("node", [{"cache_bytes": 2**20, "eviction": "allkeys-lru"}], indirect=True)
@pytest.mark.parametrize("variant", ["plain"])
def test_queue_that_fills_the_cache_loses_no_job_and_can_be_emptied(start):
    worker, ids = start(max_attempts=1, codec="bytes"), []
    for size in (50_000, 2_000, 0):
        with suppress(OverQuota):
            while True:
                ids.append(worker.queue.put(b"x" * size))
                worker.cache.set(f"other/{ids[-1]}", b"x" * size)

    worker.get().release()

    assert len(worker.drain()) == len(ids) - 1
    assert [job.id for job in worker.queue.failed()] == ids[:1]
