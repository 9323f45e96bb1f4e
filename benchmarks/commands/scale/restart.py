"""Measures how long nodes with many keys take to start, and to install a snapshot.

    benchmarks/run scale restart [--keys 1000000] [--ttl] [--large] [--eviction volatile-lru]
                                 [--snapshot-wal 64MiB]

Three nodes (fsync) are filled with keys of 13 bytes and values of 100 bytes, and take a snapshot.
Three restarts are measured: of all nodes, of one follower, and of a follower without its data,
which installs the leader's snapshot. Each measurement ends when the nodes have caught up. The CPU
time is one node's total since its process started.

Then the keys are overwritten until a node begins its next snapshot, and the starts are repeated. So
each node also has to apply a long log. Finally, a client writes during a rolling restart.
"""

import argparse
import itertools
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random
from statistics import mean
from typing import Final, get_args

import psutil

from benchmarks.options import add_shared_options
from benchmarks.peers.cluster import running_cluster
from orchestrator.admin.observe.events import subscribe
from orchestrator.hosting.cluster import Cluster
from raftcache.client import Client, Set
from raftcache.errors import RequestError
from raftcache.settings import Eviction

from .large_cluster import PAUSE_SECONDS, TIMEOUT_SECONDS, VALUE, batches, take_snapshots

RANDOM: Final = Random(0)  # noqa: S311 - the same times to live in each run
LARGE_VALUE: Final = bytes(50_000)
TTL_SECONDS: Final = range(3_600, 7_200)


def until_snapshot(cluster: Cluster, count: int) -> Iterator[list[str]]:
    """Yield batches of the keys, again and again, until a node begins a snapshot."""
    endless = itertools.cycle(batches(0, count, count, scatter=True))
    for event in subscribe([node.events for node in cluster.state.nodes], poll_ms=0):
        if event is None:
            yield next(endless)
        elif event["kind"] == "snapshot_started":
            return


def write(cluster: Cluster, portions: Iterator[list[str]], given: argparse.Namespace) -> None:
    """Write batches of keys, with the times to live and large values that were asked for."""
    with Client(cluster.client_endpoints, timeout=TIMEOUT_SECONDS) as client:
        for keys in portions:
            values = [LARGE_VALUE if given.large else VALUE] + [VALUE] * (len(keys) - 1)
            ttls = RANDOM.choices(TTL_SECONDS if given.ttl else [None], k=len(keys))
            items = zip(keys, values, ttls, strict=True)
            client.batch([Set(key, value, ttl=ttl) for key, value, ttl in items])


def fill(cluster: Cluster, given: argparse.Namespace) -> None:
    """Give each node a snapshot with all keys."""
    print(f"writing {given.keys:,} keys", file=sys.stderr)
    write(cluster, batches(0, given.keys, given.keys, scatter=True), given)
    print("taking snapshots", file=sys.stderr)
    names = [node.name for node in cluster.wait("ready").nodes]
    for _ in range(2):  # The first request may get a snapshot that began before the last write.
        take_snapshots(cluster, names)


def measure_start(cluster: Cluster, title: str) -> None:
    """Start the nodes that are down; print the time, and the mean CPU time of these nodes."""
    began = time.monotonic()
    names = cluster.start()
    seconds = time.monotonic() - began
    view = cluster.status()
    cpu = mean(sum(psutil.Process(view.node(name).pid).cpu_times()[:2]) for name in names)
    print(f"{title}: {seconds:.1f} s, CPU time {cpu:.2f} s", flush=True)


def measure_starts(cluster: Cluster, state: str) -> None:
    """Kill and start all nodes, and then one follower."""
    cluster.kill("all", wait=False)
    measure_start(cluster, f"start of all nodes {state}")
    cluster.kill("one-follower")
    measure_start(cluster, f"start of one node {state}")


def measure_installation(cluster: Cluster) -> None:
    """Start a follower without its data."""
    view = cluster.wait("ready")
    follower = next(node.name for node in view.nodes if node.name != view.leader)
    cluster.kill(follower)
    shutil.rmtree(cluster.paths.data(follower))
    measure_start(cluster, "installation of a snapshot")


@contextmanager
def timed(title: str) -> Iterator[None]:
    """Print how long the block takes."""
    began = time.monotonic()
    yield
    print(f"{title}: {time.monotonic() - began:.1f} s", flush=True)


def measure_rolling_restart(cluster: Cluster) -> None:
    """Restart one node after the other, and count the writes that fail meanwhile."""
    writes = failed = 0
    with Client(cluster.client_endpoints) as client, ThreadPoolExecutor(1) as pool:
        with timed("rolling restart"):
            restart = pool.submit(cluster.restart, rolling=True)
            while not restart.done():
                writes += 1
                try:
                    client.set("single", VALUE)
                except RequestError:
                    failed += 1
                time.sleep(PAUSE_SECONDS)
            restart.result()
        print(f"failed writes: {failed:,} of {writes:,}")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--ttl", action="store_true", help="keys expire after one or two hours")
    parser.add_argument("--large", action="store_true", help="one value in 1,000 has 50,000 bytes")
    parser.add_argument("--eviction", choices=get_args(Eviction), default="volatile-lru")
    parser.add_argument("--snapshot-wal", default="64MiB", help="storage.snapshot_wal")
    add_shared_options(parser, keys=1_000_000)


def main(given: argparse.Namespace) -> None:
    """Fill a cluster, and restart its nodes in several ways."""
    shape = (
        f"cache: {{max_bytes: 4GiB, eviction: {given.eviction}}}\n"
        f"storage: {{snapshot_wal: {given.snapshot_wal}}}\n"
    )
    with running_cluster(shape=shape) as temporary:
        cluster = temporary.cluster
        fill(cluster, given)
        measure_starts(cluster, "from a snapshot")
        measure_installation(cluster)
        print("overwriting keys until a snapshot is due", file=sys.stderr)
        write(cluster, until_snapshot(cluster, given.keys), given)
        measure_starts(cluster, "with a long log")
        measure_rolling_restart(cluster)
