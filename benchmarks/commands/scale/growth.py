"""Measures how speed, memory and restarts change with the number of keys, nodes and idle clients.

    benchmarks/run scale growth [--only keys,nodes,idle] [--keys 1000000] [--nodes 9] [--idle 1000]
                                [--seconds 5] [--rounds 3]

64 clients set values of 100 bytes with fsync, on existing keys from the whole keyspace. A small and
a large cluster run at the same time and take turns (A B A B); idle clients come and go on one
cluster. The results are ratios of the operations per second and of the nodes' CPU time for each
operation. On a busy host only the CPU time is reliable.

With many keys the leader also takes snapshots under that load, the memory of a key is measured, and
all nodes are restarted.
"""

import argparse
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from statistics import median
from typing import Final

import msgspec
import zmq

from benchmarks.options import add_selection, add_shared_options
from benchmarks.peers.cluster import running_cluster
from orchestrator.hosting.cluster import Cluster
from orchestrator.verification.bench.load_generator import Clock
from orchestrator.verification.bench.loads import ID, Load, Request
from orchestrator.verification.bench.measure import Speed, measure
from raftcache.client import Client, Set

from .large_cluster import STRIDE, VALUE, WAIT_SECONDS_MAX, Nodes, take_snapshots

BATCH: Final = 500
CALLERS: Final = 64
FEW: Final = 1_000
REQUESTS: Final = 20_000
WARM_UP_SECONDS: Final = 1.0
_encode: Final = msgspec.msgpack.Encoder().encode


class Site(Nodes):
    """A cluster that is ready, with some keys."""

    def __init__(self, cluster: Cluster, keys: int) -> None:
        super().__init__(cluster, "ready")
        self.keys = keys

    def fill(self, first: int, last: int) -> None:
        """Write the keys with these numbers."""
        with Client(self.cluster.client_endpoints, timeout=120) as client:
            for start in range(first, last, BATCH):
                numbers = range(start, min(start + BATCH, last))
                client.batch([Set(self.key(number), VALUE) for number in numbers])

    def key(self, number: int) -> bytes:
        """Return a key: 17 bytes."""
        return b"grow:%012d" % (number * STRIDE % self.keys)

    def measure(self, seconds: float) -> Speed:
        """Measure ``set`` requests at the leader, with keys from the whole keyspace."""
        self.refresh()
        head = b"\x84" + _encode("op") + _encode("set") + ID
        value = _encode("value") + _encode(VALUE)
        requests = [
            Request(head, _encode("key") + _encode(self.key(number)) + value)
            for number in range(0, self.keys, max(1, self.keys // REQUESTS))
        ]
        clock = Clock(WARM_UP_SECONDS, seconds)
        pids = list(self.pids.values())
        return measure(self.leader.client, Load(CALLERS), requests, pids, clock)


@contextmanager
def site(nodes: int = 3, *, keys: int = FEW, clients: int = 0) -> Iterator[Site]:
    """Start a cluster, and write the first 1,000 of its keys."""
    with running_cluster(nodes=nodes, clients=clients + 500, signals=False) as temporary:
        made = Site(temporary.cluster, keys)
        made.fill(0, FEW)
        yield made


@contextmanager
def connected(endpoint: str, count: int) -> Iterator[None]:
    """Keep clients connected that have sent a request."""
    with zmq.Context() as context:
        context.set(zmq.MAX_SOCKETS, count + 10)
        sockets = [context.socket(zmq.REQ) for _ in range(count)]
        for socket in sockets:
            socket.setsockopt(zmq.LINGER, 0)
            socket.connect(endpoint)
            socket.send(b'{"op": "ping"}')
        for socket in sockets:
            socket.recv()
        yield
        for socket in sockets:
            socket.close()


@contextmanager
def repeated(step: Callable[[], None]) -> Iterator[None]:
    """Repeat a step in another thread."""
    stopping = threading.Event()

    def run() -> None:
        while not stopping.is_set():
            step()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


def compare(
    title: str, small: Callable[[], Speed], large: Callable[[], Speed], rounds: int
) -> None:
    """Measure two cases in alternating rounds, and print the ratios."""
    pairs = [(small(), large()) for _ in range(rounds)]
    speed, cpu, p99 = (
        median(getattr(after, field) / getattr(before, field) for before, after in pairs)
        for field in ("per_second", "cpu_us", "p99_ms")
    )
    print(
        f"{title}: throughput {speed:.0%}, CPU time per operation {cpu:.0%}, "
        f"99th percentile {p99:.1f} times",
        flush=True,
    )


def compare_keys(given: argparse.Namespace) -> None:
    """Compare few keys with many; then measure memory, snapshots and a restart."""
    seconds = given.seconds
    with site() as few, site(keys=given.keys) as many:
        empty = many.resident()
        many.fill(FEW, given.keys)
        take_snapshots(many.cluster, list(many.pids))
        many.refresh()
        print(f"memory per key: {(many.resident() - empty) / (given.keys - FEW):.0f} bytes")
        title = f"{given.keys:,} keys instead of {FEW:,}"
        compare(title, lambda: few.measure(seconds), lambda: many.measure(seconds), given.rounds)

        def during_snapshots() -> Speed:
            with repeated(lambda: take_snapshots(many.cluster, [many.leader.name])):
                return many.measure(seconds)

        compare("during snapshots", lambda: many.measure(seconds), during_snapshots, given.rounds)
        many.cluster.kill("all", wait=False)
        began = time.monotonic()
        many.cluster.start("all", seconds=WAIT_SECONDS_MAX)
        print(f"restart of all nodes: {time.monotonic() - began:.1f} s")


def compare_nodes(given: argparse.Namespace) -> None:
    """Compare three nodes with more."""
    seconds = given.seconds
    with site() as three, site(given.nodes) as more:
        title = f"{given.nodes} nodes instead of 3"
        compare(title, lambda: three.measure(seconds), lambda: more.measure(seconds), given.rounds)


def compare_idle(given: argparse.Namespace) -> None:
    """Compare a cluster without idle clients and with many idle clients, in alternating rounds."""
    with site(clients=given.idle) as cluster:

        def crowded() -> Speed:
            with connected(cluster.leader.client, given.idle):
                return cluster.measure(given.seconds)

        title = f"{given.idle:,} idle clients instead of none"
        compare(title, lambda: cluster.measure(given.seconds), crowded, given.rounds)


PARTS: Final = {"idle": compare_idle, "nodes": compare_nodes, "keys": compare_keys}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_selection(parser, PARTS)
    parser.add_argument("--nodes", type=int, default=9)
    parser.add_argument("--idle", type=int, default=1_000)
    add_shared_options(parser, keys=1_000_000, seconds=5.0, rounds=3)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    for name in given.only or PARTS:
        PARTS[name](given)
