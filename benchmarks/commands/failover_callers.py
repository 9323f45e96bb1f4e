"""Measures the longest pause among the callers of a service when the leader is killed.

    benchmarks/run failover_callers [--only one,async,redis,threads] [--times 30] [--rounds 3]

The callers together write up to 640 times per second, so the processors have time to spare. The
leader is killed, and stays down for a second. The result of a kill is the longest time that any
call has waited after it. `benchmarks/run failover` measures under full load instead.

one      one thread with a Client
async    32 tasks of one AsyncClient
redis    32 threads with a connection to the Redis gateway each
threads  32 threads of one Client

The kinds of callers take turns, and the kills are divided among the rounds.
"""

import argparse
import asyncio
import math
import multiprocessing
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import Connection
from typing import Final, TypeAlias

import redis

from benchmarks.options import add_selection, add_shared_options
from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.report import summary
from orchestrator.hosting.cluster import Cluster
from raftcache.client import AsyncClient, Client

CALLERS: Final = {"one": 1, "async": 32, "redis": 32, "threads": 32}
WRITES_PER_SECOND: Final = 640
"""For all callers together, if calls took no time. So even a lone caller meets each failover."""
WINDOW_SECONDS: Final = 1.0
"""How long the cluster rests before a kill, and how long its leader then stays down."""
TIMEOUT_SECONDS: Final = 30.0

Calls: TypeAlias = list[tuple[float, float]]
"""When each call began and ended, on the monotonic clock that all processes share."""


def in_threads(write: Callable[[str, str], object], count: int, stop: threading.Event) -> Calls:
    """Let threads write until ``stop`` is set. They take turns."""
    calls: Calls = []

    def caller(number: int) -> None:
        time.sleep(number / WRITES_PER_SECOND)
        while not stop.wait(count / WRITES_PER_SECOND):
            began = time.monotonic()
            write(f"caller:{number}", "value")
            calls.append((began, time.monotonic()))

    with ThreadPoolExecutor(count) as pool:
        list(pool.map(caller, range(count)))
    return calls


async def in_tasks(endpoints: Sequence[str], count: int, stop: threading.Event) -> Calls:
    """Like :func:`in_threads`, with tasks."""
    calls: Calls = []

    async def caller(number: int) -> None:
        await asyncio.sleep(number / WRITES_PER_SECOND)
        while not stop.is_set():
            began = time.monotonic()
            await client.set(f"caller:{number}", "value")
            calls.append((began, time.monotonic()))
            await asyncio.sleep(count / WRITES_PER_SECOND)

    async with AsyncClient(endpoints, timeout=TIMEOUT_SECONDS) as client:
        await asyncio.gather(*map(caller, range(count)))
    return calls


def run_callers(kind: str, endpoints: Sequence[str], url: str, parent: Connection) -> None:
    """Write until the parent sends a message, and reply with the calls. An error ends this."""

    def await_parent() -> None:
        parent.send("started")
        parent.recv()
        stop.set()

    stop, count = threading.Event(), CALLERS[kind]
    threading.Thread(target=await_parent, daemon=True).start()
    if kind == "async":
        parent.send(asyncio.run(in_tasks(endpoints, count, stop)))
    elif kind == "redis":
        with redis.Redis.from_url(url) as gateway:
            parent.send(in_threads(gateway.set, count, stop))
    else:
        with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
            parent.send(in_threads(client.set, count, stop))


def measure(cluster: Cluster, url: str, kind: str, kills: int) -> list[float]:
    """Kill the leader again and again; return the longest pause after each kill, in ms."""
    spawn = multiprocessing.get_context("spawn")
    pipe, other = spawn.Pipe()
    arguments = (kind, cluster.client_endpoints, url, other)
    spawn.Process(target=run_callers, args=arguments, daemon=True).start()
    other.close()
    pipe.recv()
    killed_at = []
    for _ in range(kills):
        time.sleep(WINDOW_SECONDS)
        killed_at.append(cluster.kill("leader", wait=False).at_ms / 1_000)
        time.sleep(WINDOW_SECONDS)
        cluster.start()
    pipe.send("stop")
    calls: Calls = pipe.recv()
    return [1_000 * longest_pause(calls, at) for at in killed_at]


def longest_pause(calls: Calls, killed_at: float) -> float:
    """Return how long the slowest call waited after a kill, in seconds."""
    ends_at = killed_at + WINDOW_SECONDS
    return max(ended - max(began, killed_at) for began, ended in calls if began < ends_at)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_selection(parser, CALLERS)
    add_shared_options(parser, times=30, rounds=3)


def main(given: argparse.Namespace) -> None:
    """Measure, and print a line for each kind of caller."""
    pauses: dict[str, list[float]] = {kind: [] for kind in given.only or CALLERS}
    kills = math.ceil(given.times / given.rounds)
    with running_cluster(shape="storage: {durability: fsync}\n") as site:
        url = site.serve_redis()
        for _ in range(given.rounds):
            for kind, found in pauses.items():
                found.extend(measure(site.cluster, url, kind, kills))
    for kind, found in pauses.items():
        print(summary(f"{kind}, {len(found)} kills", found, "ms"))
