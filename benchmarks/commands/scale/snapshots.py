"""Measures snapshots, backups and starts of a large cache, compared with Redis.

    benchmarks/run scale snapshots [--keys 400000 4000000]
    benchmarks/run scale snapshots --memory 384MiB 1536MiB [--small-values]

Three nodes (fsync) get keys with random names, values of 100 bytes, and times to live, in batches
from one client. A follower is killed and started right after this bulk load. Then one follower
takes a snapshot and starts from it, `snapshot save` makes a backup, and all nodes take a snapshot
at once. During the last two steps, another client sends a request every 10 ms. The first start and
a second backup are measured while a client writes 40 times a second.

A Redis server gets the same keys. It saves them or starts from its file right after each step that
is compared with it, because the speed of a host varies.

``--memory`` measures the peak memory instead, with the shipped limits and each of these sizes of
the cache. Values of 1 to 100 KB fill the cache, and replace it one and a half times. The writes go
on while the leader is down, and while it returns. Then all nodes are killed and started. The table
also has the CPU time and the disk writes of all nodes. Redis has an append-only file and the same
limit, which counts its own overhead, so it holds a different number of keys.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.options import UsageError, positive_int
from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.events import EventCounter
from benchmarks.peers.redis import Redis
from benchmarks.peers.system import ROOT
from orchestrator.hosting.cluster import Cluster
from orchestrator.units import parse_size_bytes, write_size
from raftcache.client import Client, Set
from raftcache.settings import MIB

from .large_cluster import (
    BATCH,
    PAUSE_SECONDS,
    TIMEOUT_SECONDS,
    VALUE,
    WAIT_SECONDS_MAX,
    take_snapshots,
)
from .peak_memory import LARGE_VALUES, SMALL_VALUES, print_peaks

SHAPE: Final = "cache: {max_bytes: 1536MiB, eviction: volatile-lru}\nstorage: {durability: fsync}\n"
"""As in the shipped cluster.yaml."""
FIRST_SHARE: Final = 10
"""The rate of the whole load is compared with the rate of its first tenth."""
CACHE_BYTES_MIN: Final = 4 * MIB
IDLE_SECONDS: Final = 1.0
WRITES_PER_SECOND: Final = 40
_SCATTER: Final = 2_654_435_761
"""An odd number, so that its multiples modulo 2**32 are distinct."""
_DAY_SECONDS: Final = 86_400

Row = tuple[str, str]
Step = Callable[[], object]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument(
        "--keys",
        type=positive_int,
        nargs="+",
        default=[400_000, 4_000_000],
        help="a column for each number of keys (default: %(default)s)",
    )
    kinds.add_argument(
        "--memory",
        type=cache_size,
        nargs="+",
        metavar="SIZE",
        help="a table of the peak memory for each size of the cache, such as 384MiB",
    )
    parser.add_argument(
        "--small-values", action="store_true", help="with --memory: values of 100 bytes"
    )


def cache_size(text: str) -> int:
    """Parse the size of a cache in which Redis has room for data."""
    try:
        size = parse_size_bytes(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if size < CACHE_BYTES_MIN:
        raise argparse.ArgumentTypeError(f"must be at least {write_size(CACHE_BYTES_MIN)}")
    return size


def main(given: argparse.Namespace) -> None:
    """Measure the times or the memory."""
    if given.memory:
        for cache_bytes in given.memory:
            print_peaks(cache_bytes, SMALL_VALUES if given.small_values else LARGE_VALUES)
    elif given.small_values:
        raise UsageError("--small-values needs --memory")
    else:
        print_times(given.keys)


def print_times(counts: list[int]) -> None:
    """Measure each number of keys, and print the table."""
    columns = [measure(count) for count in counts]
    print("| | " + " | ".join(f"{count:,} keys" for count in counts) + " |")
    print("| --- |" + " ---: |" * len(columns))
    for title in columns[0]:
        print(f"| {title} | " + " | ".join(column[title] for column in columns) + " |")


def measure(count: int) -> dict[str, str]:
    """Return the cells of one column by their titles."""
    cells = {}
    with Redis("Redis", "memory") as peer, running_cluster(shape=SHAPE) as site:
        print(f"writing {count:,} keys", file=sys.stderr)
        fill_redis(peer, count)
        with Client(site.cluster.client_endpoints, timeout=TIMEOUT_SECONDS) as client:
            steps = Steps(site.cluster, client, peer)
            for title, cell in steps.run(count, site.folder):
                print(f"{title}: {cell}", file=sys.stderr)
                cells[title] = cell
    return cells


class Steps:
    """The measurements on one cluster, in their order."""

    def __init__(self, cluster: Cluster, client: Client, peer: Redis) -> None:
        self._cluster = cluster
        self._client = client
        self._peer = peer
        self._read = partial(client.get, "single")
        self._write = partial(client.set, "single", VALUE)

    def run(self, count: int, folder: Path) -> Iterator[Row]:
        """Yield each result when it is known."""
        yield from self._bulk_load(count)
        yield "start after a kill at the end of the load", self._start(self._duration_with_writes)
        names = [node.name for node in self._cluster.state.nodes]
        take_snapshots(self._cluster, names)  # No other snapshot is in progress afterwards.
        self._write()
        self._cluster.wait("ready")  # A follower without this write would reuse its snapshot.
        seconds = duration_of(partial(take_snapshots, self._cluster, [self._follower()]))
        yield "one snapshot on an idle cluster", beside_redis(seconds, self._peer.save)
        yield "start from a fresh snapshot", self._start(duration_of)
        self._write()
        save = [ROOT / "bin" / "cluster", "snapshot", "save", "--force", "backup.snapshot"]
        backup = partial(subprocess.run, save, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        seconds, reads = beside_idle(self._read, backup)
        yield "`snapshot save`", beside_redis(seconds, self._peer.save)
        yield "median read during a backup", reads
        seconds = self._duration_with_writes(backup)
        yield "`snapshot save` while a client writes", beside_redis(seconds, self._peer.save)
        _, writes = beside_idle(self._write, partial(take_snapshots, self._cluster, names))
        yield "median write while all nodes take a snapshot", writes

    def _bulk_load(self, count: int) -> Iterator[Row]:
        first = max(1, count // FIRST_SHARE)
        with closing(EventCounter(self._cluster)) as events:
            first_seconds = duration_of(partial(self._load, 0, first))
            rate = count / (first_seconds + duration_of(partial(self._load, first, count)))
            elections, _ = events.take()
        stored = self._client.count(prefix="redis/")
        if stored != count:
            raise SystemExit(
                f"benchmarks/run: only {stored:,} of {count:,} keys fit into the cache"
            )
        share = rate * first_seconds / first
        yield "bulk load", f"{rate:,.0f} keys/s, {share:.2f} of its first tenth"
        yield "elections during the load", str(elections)

    def _load(self, start: int, end: int) -> None:
        for batch in random_keys(start, end):
            self._client.batch([Set(b"redis/0/" + key, VALUE, ttl=ttl) for key, ttl in batch])

    def _follower(self) -> str:
        view = self._cluster.wait("leader")
        return next(node.name for node in view.nodes if node.name != view.leader)

    def _duration_with_writes(self, step: Step) -> float:
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(duration_of, step)
            while not running.done():
                time.sleep(max(0, 1 / WRITES_PER_SECOND - duration_of(self._write)))
            return running.result()

    def _start(self, measure_step: Callable[[Step], float]) -> str:
        self._cluster.kill(self._follower())
        seconds = measure_step(partial(self._cluster.start, seconds=WAIT_SECONDS_MAX))
        self._peer.stop()
        return beside_redis(seconds, self._peer.start_again)


def random_keys(start: int, end: int) -> Iterator[list[tuple[bytes, int]]]:
    """Yield batches of keys with their times to live, in seconds."""
    for first in range(start, end, BATCH):
        yield [
            (b"page:%08x" % (number * _SCATTER % 2**32), _DAY_SECONDS + number * _SCATTER % 3_600)
            for number in range(first, min(first + BATCH, end))
        ]


def fill_redis(peer: Redis, count: int) -> None:
    """Give Redis the keys, and a file with them."""
    commands = b"".join(
        b"SET %s %s EX %d\r\n" % (key, VALUE, ttl)
        for batch in random_keys(0, count)
        for key, ttl in batch
    )
    pipe = ["redis-cli", "-p", peer.target, "--pipe"]
    subprocess.run(pipe, input=commands, stdout=subprocess.DEVNULL, check=True)
    peer.save()


def duration_of(step: Step) -> float:
    """Return how many seconds a step takes."""
    began = time.perf_counter()
    step()
    return time.perf_counter() - began


def beside_redis(seconds: float, redis_step: Step) -> str:
    """Run the corresponding step of Redis, and return a cell with both durations."""
    redis_seconds = duration_of(redis_step)
    return f"{seconds:.1f} s, {seconds / redis_seconds:.1f} times Redis' {redis_seconds:.1f} s"


def beside_idle(request: Step, step: Step) -> tuple[float, str]:
    """Return the duration of a step, and a cell with the latency of a request during the step."""
    rest = partial(time.sleep, IDLE_SECONDS)
    _, before = latencies_during(rest, request)
    seconds, during = latencies_during(step, request)
    _, after = latencies_during(rest, request)
    busy_ms, idle_ms = 1e3 * median(during), 1e3 * median(before + after)
    return seconds, f"{busy_ms:.1f} ms, {busy_ms / idle_ms:.1f} times the idle {idle_ms:.1f} ms"


def latencies_during(step: Step, request: Step) -> tuple[float, list[float]]:
    """Repeat a request during a step. Return the seconds of the step, and of each request."""
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(duration_of, step)
        latencies = [duration_of(request)]
        while not running.done():
            time.sleep(PAUSE_SECONDS)
            latencies.append(duration_of(request))
        return running.result(), latencies
