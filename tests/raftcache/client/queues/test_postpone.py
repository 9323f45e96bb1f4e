"""Postponing a job does not count as an attempt."""

import asyncio
import concurrent.futures
import signal
import sys
from contextlib import suppress
from datetime import timedelta

import pytest

from raftcache.client import AsyncClient, Fenced, NoSpace, Timeout, async_client
from raftcache.client.recipes import LeaseLost, QueueStats
from raftcache.client.requests.steps import REQUESTS
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .queue_worker import Worker

HOUR = 3_600
plain = pytest.mark.parametrize("variant", ["plain"])


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


@pytest.fixture
def worker(connect):
    """Return a worker whose queue has one job and allows one attempt."""
    made = Worker(connect(codec="json"), max_attempts=1, retry_delay=HOUR)
    made.queue.put("job")
    return made


def test_job_keeps_its_place_and_its_only_attempt(worker):
    worker.queue.put("later")

    for _ in range(3):
        job = worker.get()
        assert (job.value, job.attempt) == ("job", 1)
        job.postpone()

    assert worker.drain() == ["job", "later"]


@plain
def test_earlier_attempts_still_count(connect):
    worker = Worker(connect(), max_attempts=2)
    worker.queue.put("job")
    worker.get().release()
    worker.get().postpone()

    job = worker.get()
    job.release()

    assert (job.attempt, worker.queue.stats()) == (2, QueueStats(0, 0, 1))


@pytest.mark.parametrize("delay", [HOUR, timedelta(hours=1)])
def test_job_waits_for_the_delay(worker, delay):
    worker.get().postpone(delay)

    cache, request = worker.cache, REQUESTS.next_job(worker.queue._store.prefix)
    wait_ms = cache.run(cache._root._perform(request, BOUND_S)).wait_ms
    assert HOUR - BOUND_S < wait_ms / 1_000 <= HOUR + 0.002
    assert worker.get() is None


@plain
def test_end_of_the_block_changes_nothing(worker):
    def postpone_and_fail():
        with worker.get() as job:
            worker.cache.wrap(job).postpone(delay=0.01)
            raise OSError("stop")

    with (job := worker.get()):
        job.postpone()
    with pytest.raises(OSError, match="stop"):
        postpone_and_fail()

    assert worker.get(BOUND_S).attempt == 1
    assert worker.cache.count("queue/mail/errors/") == 0


@plain
def test_ended_claim_does_not_affect_the_next_one(worker):
    first = worker.get()
    first.postpone()
    second = worker.get()

    first.postpone()
    first.release()
    with pytest.raises(Fenced, match="was postponed"):
        first.ack()
    with pytest.raises(LeaseLost):
        first.check()

    assert second.ack().succeeded
    assert not worker.cache._root._sessions.undos


@plain
def test_deleted_job_does_not_return(worker):
    job = worker.get()
    worker.queue.clear()

    job.postpone()

    assert worker.queue.stats() == QueueStats(0, 0, 0)


@plain
@pytest.mark.parametrize(("delay", "error"), [(-1, ValueError), (None, TypeError)])
def test_invalid_delay_leaves_the_job_claimed(worker, delay, error):
    job = worker.get()

    with pytest.raises(error, match="delay is"):
        job.postpone(delay)

    assert job.ack().succeeded


def test_lost_request_is_repeated_in_the_background(worker):
    job = worker.get()
    worker.lose_next_request()

    with job, pytest.raises(Timeout):
        job.postpone()

    assert worker.cache.until(worker.get).attempt == 1


@plain
def test_full_disk_that_refuses_the_state_costs_no_attempt(worker, node):
    job, serve = worker.get(), node._script

    def refuse_values(fake, request):
        stores = any(op["op"] == "set" for op in request.get("then", ()))
        return refusal("no_space") if stores else serve(fake, request)

    node._script = refuse_values
    with pytest.raises(NoSpace):
        job.postpone()
    node._script = serve

    assert worker.cache.until(worker.get).attempt == 1


@pytest.mark.parametrize("then", ["waits", "cancels again", "closes"])
def test_cancelled_worker_postpones_its_job(node, then):
    async def work(queue, began):
        async with await queue.get() as job:
            try:
                began.set()
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                await job.postpone(0.001)
                raise

    async def main():
        began = asyncio.Event()
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            queue = cache.queue("mail", max_attempts=1)
            await queue.put("job")
            task = asyncio.create_task(work(queue, began))
            await began.wait()
            task.cancel()
            await asyncio.sleep(0)  # The task begins to postpone its job.
            if then == "cancels again":
                task.cancel()
            if then != "closes":
                await asyncio.wait([task])
        await asyncio.gather(task, return_exceptions=True)
        async with cache:
            assert await queue.failed() == []
            return (await queue.get(BOUND_S)).attempt

    assert asyncio.run(main()) == 1


@pytest.mark.parametrize("groups", [0, 3])
@pytest.mark.parametrize("cleanup_s", [0, 0.01])
def test_close_lets_a_cancelled_worker_postpone_its_job(node, monkeypatch, groups, cleanup_s):
    monkeypatch.setattr(async_client, "CANCELLED_WORKERS_S", BOUND_S)

    async def work(queue, began, groups):
        if groups:  # Each nested task group delays the cancellation.
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(work(queue, began, groups - 1))
        async with await queue.get() as job:
            try:
                began.set()
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                await asyncio.sleep(cleanup_s)
                await job.postpone()
                raise

    async def main():
        began = asyncio.Event()
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            queue = cache.namespace("shop:").queue("mail", max_attempts=1)
            await queue.put("job")
            task = asyncio.create_task(work(queue, began, groups))
            await began.wait()
            task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        async with cache:
            job = await queue.get(0)
            return job and job.attempt

    assert asyncio.run(main()) == 1


@pytest.mark.parametrize("is_close_cancelled", [False, True])
def test_worker_that_ignores_its_cancellation_does_not_prevent_close(
    node, monkeypatch, is_close_cancelled
):
    monkeypatch.setattr(async_client, "CANCELLED_WORKERS_S", 0.01)

    async def work(closed):
        with suppress(asyncio.CancelledError):
            await closed.wait()
        await closed.wait()

    async def main():
        cache, closed = AsyncClient(node.endpoint, timeout=BOUND_S), asyncio.Event()
        task = asyncio.create_task(work(closed))
        await cache.queue("mail").put("job")
        job = await cache.queue("mail").get()
        task.cancel()
        closing = asyncio.create_task(cache.close())
        await asyncio.sleep(0)
        if is_close_cancelled:
            closing.cancel()
        await asyncio.wait([closing])
        closed.set()
        with pytest.raises(ValueError, match="closed"):
            await job.ack()

    asyncio.run(main())


class GreenletExit(BaseException):
    """As in greenlet."""


class TimeLimit(BaseException):
    """Like gevent's ``Timeout``."""


@pytest.mark.parametrize(
    "error",
    [
        KeyboardInterrupt(),
        SystemExit(),
        SystemExit(0),
        asyncio.CancelledError(),
        GeneratorExit(),
        GreenletExit(),
        BaseExceptionGroup("", [KeyboardInterrupt(), BaseExceptionGroup("", [SystemExit()])]),
    ],
    ids=repr,
)
@plain
def test_cancelled_block_costs_no_attempt_and_no_delay(worker, error):
    for _ in range(2):
        with suppress(type(error)), worker.get() as job:
            assert job.attempt == 1
            raise error

    assert worker.queue.stats() == QueueStats(1, 0, 0)
    assert worker.cache.count("queue/mail/errors/") == 0
    assert not worker.cache._root._sessions.undos


@pytest.mark.parametrize("limit", ["timeout", "wait_for"])
def test_job_that_always_exceeds_a_timeout_around_its_block_fails_in_the_end(node, limit):
    async def hang(job):
        async with job:
            await asyncio.Event().wait()

    async def main():
        taken = []
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            await cache.queue("mail").put("hangs")
            while len(taken) < 20 and (job := await cache.queue("mail", max_attempts=2).get(0)):
                taken.append(job.attempt)
                with suppress(TimeoutError):
                    if limit == "wait_for":
                        await asyncio.wait_for(hang(job), 0.01)
                    else:
                        async with asyncio.timeout(0):
                            await hang(job)
            return taken, len(await cache.queue("mail").failed())

    assert asyncio.run(main()) == ([1] * 10 + [1, 2], 1)


@pytest.mark.parametrize(
    "error",
    [
        SystemExit(1),
        SystemExit("invalid job"),
        TimeLimit(),
        TimeoutError(),
        concurrent.futures.CancelledError(),
        BaseExceptionGroup("", [KeyboardInterrupt(), OSError()]),
    ],
    ids=repr,
)
@plain
def test_failure_that_resembles_a_cancellation_is_an_attempt(worker, error):
    with suppress(type(error)), worker.get():
        raise error

    assert worker.queue.stats() == QueueStats(0, 0, 1)


@plain
def test_exit_in_a_signal_handler_costs_no_attempt_whatever_its_code(worker):
    previous = signal.signal(signal.SIGUSR1, lambda number, _frame: sys.exit(128 + number))
    try:
        with pytest.raises(SystemExit), worker.get():
            signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, previous)

    assert worker.get().attempt == 1


def test_cancelled_block_costs_no_attempt_if_its_request_is_lost(worker):
    with suppress(KeyboardInterrupt), worker.get():
        worker.lose_next_request()
        raise KeyboardInterrupt

    assert worker.cache.until(worker.get).attempt == 1


@plain
def test_cancelled_acknowledgement_costs_no_attempt(worker):
    root = worker.cache._root
    error = asyncio.CancelledError if worker.loop else KeyboardInterrupt

    def cancel(_spec, _timeout):
        del root._perform
        raise error

    with pytest.raises(error), worker.get():
        root._perform = cancel

    assert worker.cache.until(worker.get).attempt == 1


@pytest.mark.parametrize("has_failed", [False, True])
def test_closing_the_client_inside_a_block_costs_no_attempt(worker, connect, has_failed):
    job = worker.get()
    with suppress(ValueError), job:  # It can't be acknowledged any more.
        if has_failed:
            job.release()
        worker.close()

    other = Worker(connect(codec="json"), max_attempts=1)
    assert (other.get() is None) == has_failed


def test_finished_block_leaves_nothing_to_do_at_close(worker):
    with worker.get():
        pass

    assert not worker.cache._root._sessions.undos


@pytest.mark.parametrize("end", ["cancels", "cancels twice", "cancels and closes", "only closes"])
def test_shutdown_of_a_task_costs_no_attempt(node, end):
    async def work(queue, began):
        async for job in queue:
            async with job:
                began.set()
                await asyncio.Event().wait()

    async def main():
        began = asyncio.Event()
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            queue = cache.queue("mail", max_attempts=1)
            await queue.put("job")
            task = asyncio.create_task(work(queue, began))
            await began.wait()
            for _ in range({"cancels twice": 2, "only closes": 0}.get(end, 1)):
                task.cancel()
                await asyncio.sleep(0)
            if "closes" not in end:
                await asyncio.wait([task])
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
        async with cache:
            job = await queue.get(0)
            return job and job.attempt

    assert asyncio.run(main()) == 1
