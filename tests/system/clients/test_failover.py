"""Both clients against a real cluster whose leader is killed or paused."""

import asyncio
import itertools
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from raftcache.client import AsyncClient, Client, Fenced, Incr, State
from raftcache.client.recipes import (
    QueueStats,
    WorkQueue,
)
from tests.support.clients import connected
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes

WRITERS = 32


def test_counter_of_32_writers_equals_the_acknowledged_increments(raft_cluster):
    stop = threading.Event()

    def break_things() -> None:
        raft_cluster.kill_leader()
        raft_cluster.start()
        raft_cluster.pause()
        raft_cluster.resume()
        raft_cluster.wait_ready()
        stop.set()

    async def main() -> tuple[int, bytes | None]:
        async with AsyncClient(raft_cluster.endpoints, timeout=BOUND_S) as cache:

            async def count() -> int:
                for turn in itertools.count(1):
                    await cache.incr("n")
                    if stop.is_set():
                        return turn
                raise AssertionError("unreachable")

            writers = [asyncio.create_task(count()) for _ in range(WRITERS)]
            breaking = asyncio.create_task(asyncio.to_thread(break_things))
            counts = await asyncio.gather(*writers)
            await breaking
            return sum(counts), await cache.get("n")

    acknowledged, value = asyncio.run(main())

    assert value == str(acknowledged).encode()
    assert acknowledged >= WRITERS


@pytest.mark.parametrize(
    "fault", [pytest.param("kill_leader", marks=pytest.mark.feature("client")), "pause"]
)
def test_writes_watches_and_locks_of_both_clients_survive_a_failover(raft_cluster, fault):
    with ExitStack() as stack:
        users = []
        for kind in ("sync", "async"):
            client = stack.enter_context(connected(kind, *raft_cluster.endpoints, session_ttl=600))
            watch = client.watch(kind, from_rev=client.set(kind, "0") + 1)
            users.append((kind, client, watch, client.recipe("Lock", kind).acquire().fence))

        for number in range(1, 7):
            if number == 4:
                getattr(raft_cluster, fault)()
            for key, client, watch, fence in users:
                assert client.incr(key, fence=fence) == number
                assert client.run(watch.next(BOUND_S)).value == b"%d" % number


def test_listener_is_told_when_no_node_answers_and_when_they_do_again(raft_cluster):
    states = []
    with Client(raft_cluster.endpoints, timeout=BOUND_S, session_ttl=1.5) as cache:
        cache.add_listener(states.append)
        cache.set("k", "v")
        raft_cluster.pause("all")
        wait_until(lambda: states and states[-1] is not State.CONNECTED)
        raft_cluster.resume()
        wait_until(lambda: cache.set("k", "w") and states[-1] is State.CONNECTED)


DYING_WORKER = """
import os, signal, sys
from raftcache.client import Client
from raftcache.client.recipes import WorkQueue
WorkQueue(Client(sys.argv[1], timeout=120, session_ttl=2), "mail", max_attempts=99).get()
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_each_job_takes_effect_once_while_leaders_and_workers_are_killed(raft_cluster):
    cache = raft_cluster.client(timeout=BOUND_S)
    queue = WorkQueue(cache, "mail", max_attempts=99)
    ids = queue.put_many([b""] * 10)
    for _ in range(2):
        command = [sys.executable, "-c", DYING_WORKER, ",".join(raft_cluster.endpoints)]
        subprocess.run(command, check=False)
    has_all_jobs = threading.Event()

    def work():
        own = WorkQueue(raft_cluster.client(timeout=BOUND_S), "mail", max_attempts=99)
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
