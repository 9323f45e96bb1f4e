"""Callers that wait for a cached function or a semaphore, with both clients and a real cluster."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import AsyncSemaphore, Semaphore, async_cached, cached, caching
from tests.support.clients import BOTH_CLIENTS

pytest_plugins = ["orchestrator.testing"]
pytestmark = [pytest.mark.processes, pytest.mark.raft_cluster(nodes=1)]

CALLERS = 4
OPTIONS = {"timeout": 60, "codec": "json"}
"""The codec can't decode the values of claims and queues."""
CACHING = {"ttl": 600, "wait": 600, "patience": 60, "key": lambda: ""}


def note_watches(client):
    """Return the set of the threads or tasks that have waited for a change."""
    waiting, wait = set(), client._await_change

    def noted(step):
        waiting.add(threading.get_ident() if isinstance(client, Client) else asyncio.current_task())
        return wait(step)

    client._await_change = noted
    return waiting


@BOTH_CLIENTS
@pytest.mark.parametrize("size", [None, 2**20 + 1, 5 * 2**20], ids=["raises", "value", "request"])
def test_waiting_callers_run_at_the_same_time_if_no_result_is_stored(kind, size, raft_cluster):
    calls, pause = [], threading.Event()

    def may_return(number, waiting):
        """The first call lasts until all others wait; these last until all of them run."""
        return len(waiting) == CALLERS - 1 if number == 1 else len(calls) == CALLERS

    def result():
        if size is None:
            raise ConnectionError
        return b"x" * size

    def with_threads():
        with Client(raft_cluster.endpoints, **OPTIONS) as client:
            waiting = note_watches(client)

            @cached(client, **CACHING)
            def report() -> bytes:
                calls.append(None)
                number = len(calls)
                while not may_return(number, waiting):
                    pause.wait(0.005)
                return result()

            with ThreadPoolExecutor(CALLERS) as pool:
                futures = [pool.submit(report) for _ in range(CALLERS)]
            return [future.exception() or future.result() for future in futures]

    async def with_tasks():
        async with AsyncClient(raft_cluster.endpoints, **OPTIONS) as client:
            waiting = note_watches(client)

            @async_cached(client, **CACHING)
            async def report() -> bytes:
                calls.append(None)
                number = len(calls)
                while not may_return(number, waiting):  # noqa: ASYNC110
                    await asyncio.sleep(0.005)
                return result()

            return await asyncio.gather(*(report() for _ in range(CALLERS)), return_exceptions=True)

    outcomes = with_threads() if kind == "sync" else asyncio.run(with_tasks())

    assert [*map(type, outcomes)] == [bytes if size else ConnectionError] * CALLERS


def test_one_waiting_task_takes_over_from_a_cancelled_one(raft_cluster):
    async def main():
        async with AsyncClient(raft_cluster.endpoints, **OPTIONS) as client:
            waiting, callers = note_watches(client), []

            @async_cached(client, **CACHING)
            async def report() -> int:
                callers.append(asyncio.current_task())
                if len(callers) == 1:
                    while len(waiting) < CALLERS - 1:  # noqa: ASYNC110
                        await asyncio.sleep(0.005)
                    callers[0].cancel()
                await asyncio.sleep(0.05)
                return len(callers)

            return await asyncio.gather(*(report() for _ in range(CALLERS)), return_exceptions=True)

    assert asyncio.run(main()).count(2) == CALLERS - 1


@BOTH_CLIENTS
def test_all_semaphore_waiters_acquire_with_any_codec(kind, raft_cluster):
    def with_threads():
        with Client(raft_cluster.endpoints, **OPTIONS) as client:
            semaphore, waiting = Semaphore(client, "s", 2), note_watches(client)

            def hold(_):
                with semaphore as held:
                    while len(waiting) < CALLERS:
                        threading.Event().wait(0.005)
                    return held.fence

            with ThreadPoolExecutor(CALLERS + 2) as pool:
                return [*pool.map(hold, range(CALLERS + 2))]

    async def with_tasks():
        async with AsyncClient(raft_cluster.endpoints, **OPTIONS) as client:
            semaphore, waiting = AsyncSemaphore(client, "s", 2), note_watches(client)

            async def hold():
                async with semaphore as held:
                    while len(waiting) < CALLERS:  # noqa: ASYNC110
                        await asyncio.sleep(0.005)
                    return held.fence

            return await asyncio.gather(*(hold() for _ in range(CALLERS + 2)))

    fences = with_threads() if kind == "sync" else asyncio.run(with_tasks())

    assert len({*fences}) == CALLERS + 2
    assert raft_cluster.client(timeout=60).count() == 0


def test_waiting_caller_keeps_one_watch_and_closes_it(raft_cluster, monkeypatch):
    monkeypatch.setattr(caching, "CHECK_S", 0.01)
    client, watches, steps, pause = raft_cluster.client(timeout=60), [], [], threading.Event()
    watch, wait = client.watch, client._await_change
    client.watch = lambda *args, **kwargs: watches.append(watch(*args, **kwargs)) or watches[-1]
    client._await_change = lambda step: steps.append(step) or wait(step)

    @cached(client, **CACHING)
    def report() -> int:
        while len(steps) < 5:
            pause.wait(0.005)
        return 7

    with ThreadPoolExecutor(2) as pool:
        assert [*pool.map(lambda _: report(), range(2))] == [7, 7]

    assert [repr(one).endswith("closed>") for one in watches] == [True]


def test_waiting_tasks_check_the_cluster_at_the_same_time(raft_cluster, monkeypatch):
    """Concurrent reads travel in one batch, whose results lack the revision of the store."""
    monkeypatch.setattr(caching, "CHECK_S", 0.01)

    async def main():
        async with AsyncClient(raft_cluster.endpoints, **OPTIONS) as client:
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
