"""Callers that wait for a cached function or a semaphore, with both clients and the real server."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import AsyncSemaphore, Semaphore, async_cached, cached, caching
from tests.support.clients import connected
from tests.support.waiting import BOUND_S, async_wait_until, wait_until

CALLERS = 4
OPTIONS = {"timeout": 60, "codec": "json"}
"""The codec can't decode the values of claims and queues."""
CACHING = {"ttl": 600, "wait": 600, "patience": 60, "key": lambda: ""}


@pytest.fixture
def other(node):
    with Client(node.endpoint, timeout=BOUND_S) as made:
        yield made


def note_watches(client):
    """Return the set of the threads or tasks that have waited for a change."""
    waiting, wait = set(), client._await_change

    def noted(step):
        waiting.add(threading.get_ident() if isinstance(client, Client) else asyncio.current_task())
        return wait(step)

    client._await_change = noted
    return waiting


@pytest.mark.parametrize("size", [None, 2**20 + 1, 5 * 2**20], ids=["raises", "value", "request"])
def test_waiting_callers_run_at_the_same_time_if_no_result_is_stored(kind, size, node):
    calls = []

    def may_return(number, waiting):
        """The first call lasts until all others wait; these last until all of them run."""
        return len(waiting) == CALLERS - 1 if number == 1 else len(calls) == CALLERS

    def result():
        if size is None:
            raise ConnectionError
        return b"x" * size

    def with_threads():
        with Client(node.endpoint, **OPTIONS) as client:
            waiting = note_watches(client)

            @cached(client, **CACHING)
            def report() -> bytes:
                calls.append(None)
                number = len(calls)
                wait_until(lambda: may_return(number, waiting))
                return result()

            with ThreadPoolExecutor(CALLERS) as pool:
                futures = [pool.submit(report) for _ in range(CALLERS)]
            return [future.exception() or future.result() for future in futures]

    async def with_tasks():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            waiting = note_watches(client)

            @async_cached(client, **CACHING)
            async def report() -> bytes:
                calls.append(None)
                number = len(calls)
                await async_wait_until(lambda: may_return(number, waiting))
                return result()

            return await asyncio.gather(*(report() for _ in range(CALLERS)), return_exceptions=True)

    outcomes = with_threads() if kind == "sync" else asyncio.run(with_tasks())

    assert list(map(type, outcomes)) == [bytes if size else ConnectionError] * CALLERS


def test_one_waiting_task_takes_over_from_a_cancelled_one(node):
    async def main():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            waiting, callers = note_watches(client), []

            @async_cached(client, **CACHING)
            async def report() -> int:
                callers.append(asyncio.current_task())
                if len(callers) == 1:
                    await async_wait_until(lambda: len(waiting) >= CALLERS - 1)
                    callers[0].cancel()
                await asyncio.sleep(0.05)
                return len(callers)

            return await asyncio.gather(*(report() for _ in range(CALLERS)), return_exceptions=True)

    assert asyncio.run(main()).count(2) == CALLERS - 1


class Computation:
    """A call whose first caller computes until ``may_end``. Each caller has its own client."""

    def __init__(self, kind, node, pool):
        self.kind, self.node, self.pool = kind, node, pool
        self.callers, self.waiting = [], []
        self.may_end = threading.Event()
        self.error = None

    def compute(self) -> int:
        self.callers.append(None)
        number = len(self.callers)
        if number == 1:
            assert self.may_end.wait(BOUND_S)
            if self.error is not None:
                raise self.error
        return number

    def use(self, action=lambda function: function(), **options):
        with connected(self.kind, self.node) as client:
            self.waiting.append(note_watches(client.inner))
            return action(client.cached(self.compute, **{**CACHING, **options}))

    def begin(self, waiters):
        """Return the futures of the first caller and of those that wait for it by now."""
        futures = [self.pool.submit(self.use)]
        wait_until(lambda: self.callers)
        futures += [self.pool.submit(self.use) for _ in range(waiters)]
        wait_until(lambda: sum(map(bool, self.waiting)) == waiters)
        return futures


@pytest.fixture
def computation(kind, node, monkeypatch):
    monkeypatch.setattr(caching, "CHECK_S", 600)  # only an event ends a wait
    with ExitStack() as stack:
        made = Computation(kind, node, stack.enter_context(ThreadPoolExecutor(CALLERS)))
        stack.callback(made.may_end.set)
        yield made


@pytest.mark.parametrize("event", ["result", "exit", "invalidate"])
def test_callers_that_wait_before_an_event_all_get_one_result(computation, event, other):
    first, *waiters = computation.begin(waiters=2)

    if event == "invalidate":
        computation.use(lambda function: function.invalidate())
    else:
        computation.error = SystemExit() if event == "exit" else None
        computation.may_end.set()

    expected = 1 if event == "result" else 2
    assert [waiter.result(BOUND_S) for waiter in waiters] == [expected] * 2
    computation.may_end.set()
    assert first.exception(BOUND_S) is computation.error
    assert (computation.use(), other.count()) == (expected, 1)


def test_deadline_of_one_waiter_leaves_the_computation_to_the_others(computation, other):
    futures = computation.begin(waiters=1)
    [claim] = other.keys()

    assert computation.use(wait=0.05) == 2
    assert list(other.keys()) == [claim]

    computation.may_end.set()
    assert [future.result(BOUND_S) for future in futures] == [1, 1]
    assert (computation.use(), len(computation.callers)) == (1, 2)


@pytest.mark.parametrize("expiring", [0, 1], ids=["computing", "waiting"])
def test_timeout_of_one_task_does_not_fail_those_that_share_its_call(node, expiring):
    async def main():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            waiting, callers, timeouts = note_watches(client), [], []
            may_end = asyncio.Event()

            @async_cached(client, **CACHING)
            async def report() -> int:
                callers.append(None)
                await may_end.wait()
                return len(callers)

            async def call():
                async with asyncio.timeout(None) as timeout:
                    timeouts.append(timeout)
                    return await report()

            tasks = [asyncio.create_task(call())]
            await async_wait_until(lambda: callers)
            tasks += [asyncio.create_task(call()) for _ in range(CALLERS - 1)]
            await async_wait_until(lambda: len(waiting) == CALLERS - 1)
            timeouts[expiring].reschedule(0)
            with pytest.raises(TimeoutError):
                await tasks.pop(expiring)
            may_end.set()
            return await asyncio.gather(*tasks)

    assert asyncio.run(main()) == [2 if expiring == 0 else 1] * (CALLERS - 1)


def test_all_semaphore_waiters_acquire_with_any_codec(kind, node, other):
    def with_threads():
        with Client(node.endpoint, **OPTIONS) as client:
            semaphore, waiting = Semaphore(client, "s", 2), note_watches(client)

            def hold(_):
                with semaphore as held:
                    wait_until(lambda: len(waiting) >= CALLERS)
                    return held.fence

            with ThreadPoolExecutor(CALLERS + 2) as pool:
                return list(pool.map(hold, range(CALLERS + 2)))

    async def with_tasks():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            semaphore, waiting = AsyncSemaphore(client, "s", 2), note_watches(client)

            async def hold():
                async with semaphore as held:
                    await async_wait_until(lambda: len(waiting) >= CALLERS)
                    return held.fence

            return await asyncio.gather(*(hold() for _ in range(CALLERS + 2)))

    fences = with_threads() if kind == "sync" else asyncio.run(with_tasks())

    assert len(set(fences)) == CALLERS + 2
    assert other.count() == 0


def test_waiting_caller_opens_no_watch_and_leaves_no_wait(other, monkeypatch):
    monkeypatch.setattr(caching, "CHECK_S", 0.01)
    client, steps = other, []
    wait = client._await_change
    client._watch = None
    client._await_change = lambda step: steps.append(step) or wait(step)

    @cached(client, **CACHING)
    def report() -> int:
        wait_until(lambda: len(steps) >= 5)
        return 7

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(lambda _: report(), range(2))) == [7, 7]

    assert not client._waits._waits


def test_waiting_tasks_check_the_cluster_at_the_same_time(node, monkeypatch):
    """Concurrent reads travel in one batch, whose results lack the revision of the store."""
    monkeypatch.setattr(caching, "CHECK_S", 0.01)

    async def main():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            together, rounds = asyncio.Barrier(CALLERS - 1), asyncio.Event()
            wait = client._await_change

            async def in_step(step):
                if rounds.is_set():
                    return await wait(step)
                await together.wait()
                rounds.set()
                return None

            @async_cached(client, **CACHING)
            async def report() -> int:
                await rounds.wait()
                return 7

            client._await_change = in_step
            return await asyncio.gather(*(report() for _ in range(CALLERS)))

    assert asyncio.run(main()) == [7] * CALLERS


def test_tasks_hold_a_lock_one_after_the_other(node):
    async def work(client):
        async with client.lock("l", timeout=BOUND_S) as held:
            await client.set("n", await client.get("n", 0) + 1, fence=held.fence)

    async def main():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            await asyncio.gather(*(work(client) for _ in range(8)))
            return await client.get("n")

    assert asyncio.run(main()) == 8


def test_a_nested_call_does_not_wait_for_its_caller(other):
    other._await_change = lambda _step: pytest.fail("it waits")

    @cached(other, **{**CACHING, "key": lambda number: str(number % 2)})
    def factorial(number: int) -> int:
        return number * factorial(number - 1) if number else 1

    assert factorial(5) == 120
    assert (factorial(1), other.count()) == (120, 2)


def test_a_task_does_not_wait_for_the_call_that_has_started_it(node):
    async def main():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            client._await_change = lambda _step: pytest.fail("it waits")

            @async_cached(client, **{**CACHING, "key": lambda _depth: ""})
            async def leaves(depth: int) -> int:
                if depth == 0:
                    return 1
                return sum(await asyncio.gather(leaves(depth - 1), leaves(depth - 1)))

            return await leaves(2)

    assert asyncio.run(main()) == 4
