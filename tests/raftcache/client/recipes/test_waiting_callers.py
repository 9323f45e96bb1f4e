"""Callers that wait for a cached function or a semaphore, with both clients and the real server."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import AsyncSemaphore, Semaphore, async_cached, cached, caching
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, async_wait_until, wait_until

CALLERS = 4
OPTIONS = {"timeout": 60, "codec": "json"}
"""The codec can't decode the values of claims and queues."""
CACHING = {"ttl": 600, "wait": 600, "patience": 60, "key": lambda: ""}


@pytest.fixture
def node():
    with MemoryNode() as made:
        yield made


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

    assert [*map(type, outcomes)] == [bytes if size else ConnectionError] * CALLERS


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


def test_all_semaphore_waiters_acquire_with_any_codec(kind, node, other):
    def with_threads():
        with Client(node.endpoint, **OPTIONS) as client:
            semaphore, waiting = Semaphore(client, "s", 2), note_watches(client)

            def hold(_):
                with semaphore as held:
                    wait_until(lambda: len(waiting) >= CALLERS)
                    return held.fence

            with ThreadPoolExecutor(CALLERS + 2) as pool:
                return [*pool.map(hold, range(CALLERS + 2))]

    async def with_tasks():
        async with AsyncClient(node.endpoint, **OPTIONS) as client:
            semaphore, waiting = AsyncSemaphore(client, "s", 2), note_watches(client)

            async def hold():
                async with semaphore as held:
                    await async_wait_until(lambda: len(waiting) >= CALLERS)
                    return held.fence

            return await asyncio.gather(*(hold() for _ in range(CALLERS + 2)))

    fences = with_threads() if kind == "sync" else asyncio.run(with_tasks())

    assert len({*fences}) == CALLERS + 2
    assert other.count() == 0


def test_waiting_caller_keeps_one_watch_and_closes_it(other, monkeypatch):
    monkeypatch.setattr(caching, "CHECK_S", 0.01)
    client, watches, steps = other, [], []
    watch, wait = client.watch, client._await_change
    client.watch = lambda *args, **kwargs: watches.append(watch(*args, **kwargs)) or watches[-1]
    client._await_change = lambda step: steps.append(step) or wait(step)

    @cached(client, **CACHING)
    def report() -> int:
        wait_until(lambda: len(steps) >= 5)
        return 7

    with ThreadPoolExecutor(2) as pool:
        assert [*pool.map(lambda _: report(), range(2))] == [7, 7]

    assert [repr(one).endswith("closed>") for one in watches] == [True]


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
