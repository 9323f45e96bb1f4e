"""Fill a cache with millions of keys, and measure how throughput and latency change.

    benchmarks/run scale fill [--keys 3000000] [--client batch|async] [--scatter] [--busy 0]
                              [--file cluster.yaml]

One program writes new keys of 13 bytes with values of 100 bytes. It sends 1,000 keys in each
``Client.batch``, or uses 256 tasks that share one ``AsyncClient``. Meanwhile another program sets
single keys. The cluster has three nodes with fsync, and cache.max_bytes is 4GiB. A line is printed
at 100,000 keys and at each million. It covers the time since the previous line: sets per second,
the CPU time per set of the nodes and of the writer, the slowest batch (with ``async``: call), the
other program's 50th and 99th latency percentiles, the term, elections that began, the longest turn
of a node's event loop by its CPU time, and the process memory of the leader per key.

``--busy`` starts this many processes that use a CPU all the time. ``--file`` uses a cluster
that is up, and leaves the keys there.
"""

import argparse
import asyncio
import multiprocessing
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from multiprocessing.connection import Connection
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.events import EventCounter
from orchestrator.hosting.cluster import Cluster
from raftcache.client import AsyncClient, Client, Set

from .large_cluster import PAUSE_SECONDS, TIMEOUT_SECONDS, VALUE, Nodes, batches

TASKS: Final = 256
FIRST: Final = 100_000
STEP: Final = 1_000_000
SHAPE: Final = "cache: {max_bytes: 4GiB}\nstorage: {durability: fsync}\n"


def set_single_keys(endpoints: Sequence[str], requests: Connection) -> None:
    """Set a key every 10 ms. On each request, return how long the sets took, in ms."""
    times: list[float] = []
    with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
        for turn in range(sys.maxsize):
            began = time.perf_counter()
            client.set(f"single:{turn % 100}", VALUE)
            times.append((time.perf_counter() - began) * 1e3)
            if requests.poll(PAUSE_SECONDS):
                if not requests.recv():
                    return
                requests.send(times)
                times = []


def use_a_cpu() -> None:
    """Be busy until killed."""
    while True:
        pass


def fill_by_batches(endpoints: Sequence[str], portions: Iterator[list[str]]) -> float:
    """Write these keys in batches; return how long the slowest took."""
    slowest = 0.0
    with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
        for keys in portions:
            sets = [Set(key, VALUE) for key in keys]
            began = time.perf_counter()
            client.batch(sets)
            slowest = max(slowest, time.perf_counter() - began)
    return slowest


def fill_by_calls(endpoints: Sequence[str], portions: Iterator[list[str]]) -> float:
    """Write keys with single calls from many tasks; return how long the slowest call took."""
    slowest = 0.0

    async def write(client: AsyncClient) -> None:
        nonlocal slowest
        for keys in portions:
            for key in keys:
                began = time.perf_counter()
                await client.set(key, VALUE)
                slowest = max(slowest, time.perf_counter() - began)

    async def run() -> None:
        async with AsyncClient(endpoints, timeout=TIMEOUT_SECONDS) as client:
            await asyncio.gather(*(write(client) for _ in range(TASKS)))

    asyncio.run(run())
    return slowest


def measure(cluster: Cluster, given: argparse.Namespace, single: Connection) -> None:
    """Fill a cluster in steps, and print a line for each step."""
    endpoints = cluster.client_endpoints
    count = given.keys
    fill = fill_by_batches if given.client == "batch" else fill_by_calls
    nodes = Nodes(cluster, "leader")
    counter = EventCounter(cluster)
    empty = nodes.resident()
    print(
        f"{'keys':>9} {'sets/s':>7} {'us nodes':>8} {'client':>6} {'slowest':>8} "
        f"{'single p50':>10} {'p99':>8} {'term':>4} {'elections':>9} {'turn':>7} {'bytes/key':>9}"
    )
    start = 0
    for end in list(dict.fromkeys([min(FIRST, count), *range(STEP, count, STEP), count])):
        portions = batches(start, end, count, scatter=given.scatter)
        cpu = nodes.cpu_seconds()
        own = time.process_time()
        began = time.perf_counter()
        slowest = fill(endpoints, portions)
        seconds = time.perf_counter() - began
        own_us = (time.process_time() - own) * 1e6 / (end - start)
        nodes.refresh()
        cpu_us = (nodes.cpu_seconds() - cpu) * 1e6 / (end - start)
        single.send(True)
        times = sorted(single.recv())
        elections, longest_ms = counter.take()
        print(
            f"{end:9,} {(end - start) / seconds:7,.0f} {cpu_us:8.1f} {own_us:6.1f} "
            f"{slowest * 1e3:5.0f} ms {times[len(times) // 2]:7.1f} ms "
            f"{times[len(times) * 99 // 100]:5.0f} ms {nodes.term:4} {elections:9} "
            f"{longest_ms:4.0f} ms {(nodes.resident() - empty) / end:9.0f}",
            flush=True,
        )
        start = end


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--client", choices=["batch", "async"], default="batch")
    parser.add_argument("--scatter", action="store_true", help="keys in random order")
    parser.add_argument("--busy", type=int, default=0, help="processes that use a CPU all the time")
    parser.add_argument("--file", help="the cluster.yaml of a cluster that is up")
    add_shared_options(parser, keys=3_000_000)


def main(given: argparse.Namespace) -> int:
    """Fill a cluster."""
    spawn = multiprocessing.get_context("spawn")
    with ExitStack() as stack:
        if given.file:
            cluster = Cluster.at(given.file)
        else:
            throwaway = stack.enter_context(running_cluster(shape=SHAPE))
            cluster = throwaway.cluster
        single, other = spawn.Pipe()
        helpers = [spawn.Process(target=use_a_cpu, daemon=True) for _ in range(given.busy)]
        endpoints = cluster.client_endpoints
        helpers.append(spawn.Process(target=set_single_keys, args=(endpoints, other), daemon=True))
        for helper in helpers:
            helper.start()
            stack.callback(helper.kill)
        measure(cluster, given, single)
    return 0
