"""The peak memory of nodes and of Redis while a cache fills, and nodes fail and return."""

import itertools
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

import psutil
import redis
from msgspec.structs import replace

from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.redis import HOST, Redis
from benchmarks.peers.system import cpu_seconds
from benchmarks.peers.usage import peak_bytes, reset_peak, written_bytes
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.changes import lines_of
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.example import example
from raftcache.client import Client
from raftcache.settings import MIB
from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES

from .large_cluster import BATCH, WAIT_SECONDS_MAX

LARGE_VALUES: Final = range(1_000, 100_000)
SMALL_VALUES: Final = range(100, 101)
BATCH_BYTES: Final = 500_000
TTL_SECONDS: Final = 86_400
SAMPLE_SECONDS: Final = 0.2

# How much a phase writes, as a multiple of the cache.
FILL: Final = 1.0
REPLACE: Final = 1.5
DURING_FAULT: Final = 0.7

_SHIPPED_SETTINGS: Final = (
    *("limits.value", "limits.request", "limits.history"),
    *("cache.max_bytes", "cache.eviction", "storage.durability"),
)
_SLOW_ELECTIONS: Final = "raft: {heartbeat: 100ms, election_timeout: 1s-2s}\n"
_HEADINGS: Final = (
    *("phase", "peak of each node", "afterwards", "CPU time", "written"),
    *("peak of Redis", "afterwards"),
)

Batch = dict[str, bytes]
Step = Callable[[], object]


def print_peaks(cache_bytes: int, value_sizes: range) -> None:
    """Measure all phases with one size of the cache, and print a row after each phase."""
    with Redis("Redis", "fsync") as peer:
        redis_cells = dict(RedisPhases(peer, Load(cache_bytes, value_sizes)).run())
    with running_cluster(shape=_shape(cache_bytes)) as site:
        cluster = site.cluster
        with Client(cluster.client_endpoints, timeout=WAIT_SECONDS_MAX) as client:
            phases = NodePhases(cluster, client, Load(cache_bytes, value_sizes))
            print(
                f"Multiples of a cache of {cache_bytes / MIB:,g} MiB, beyond the "
                f"{phases.empty_bytes / MIB:.0f} MiB of an empty node:\n"
            )
            print(f"| {' | '.join(_HEADINGS)} |\n| --- |{' ---: |' * (len(_HEADINGS) - 1)}")
            for title, cells in phases.run():
                print(f"| {title} | {cells} | {redis_cells.get(title, '|')} |", flush=True)
    print()


def _shape(cache_bytes: int) -> str:
    spec = replace(parse_spec(example().encode()).spec, cache_bytes=cache_bytes)
    return _SLOW_ELECTIONS + "".join(f"{line}\n" for line in lines_of(spec, _SHIPPED_SETTINGS))


class Load:
    """New keys with values that can't be compressed. Each instance has the same keys and sizes."""

    def __init__(self, cache_bytes: int, value_sizes: range) -> None:
        self.cache_bytes = cache_bytes
        self._value_sizes = value_sizes
        self._bytes = os.urandom(value_sizes.stop)
        self._numbers = itertools.count()
        self._random = Random(0)  # noqa: S311 - the same sizes in each run

    def batches(self, caches: float) -> Iterator[Batch]:
        """Yield keys that take this multiple of the cache, including their overhead."""
        left_bytes = caches * self.cache_bytes
        while left_bytes > 0:
            batch: Batch = {}
            batch_bytes = 0
            while len(batch) < BATCH and batch_bytes < min(BATCH_BYTES, left_bytes):
                key = f"key:{next(self._numbers):09d}"
                batch[key] = self._bytes[: self._random.choice(self._value_sizes)]
                batch_bytes += len(key) + len(batch[key]) + RECORD_BYTES + DEADLINE_BYTES
            left_bytes -= batch_bytes
            yield batch

    def multiples(self, sizes: list[int], empty_bytes: int) -> str:
        """Return a cell with what each size adds to an empty process, relative to the cache."""
        return " ".join(f"{(size - empty_bytes) / self.cache_bytes:.2f}" for size in sizes)


class NodePhases:
    """The phases of a cluster. The kernel records the peak of each node."""

    def __init__(self, cluster: Cluster, client: Client, load: Load) -> None:
        self._cluster = cluster
        self._client = client
        self._load = load
        self.empty_bytes = min(node.memory_info().rss for node in self._nodes())

    def run(self) -> Iterator[tuple[str, str]]:
        """Yield the title and the cells of each phase."""
        yield "filled", self._measure(partial(self._write, FILL))
        yield "replaced", self._measure(partial(self._write, REPLACE))
        self._cluster.kill("leader")
        yield "a node is down", self._measure(partial(self._write, DURING_FAULT))
        yield "it returns during writes", self._measure(self._start_during_writes)
        self._cluster.kill("all", wait=False)
        yield "started after a kill", self._measure(self._start)

    def _measure(self, step: Step) -> str:
        """Run a step, which may start nodes but ends none."""
        for node in self._nodes():
            reset_peak(node.pid)
        cpu_before, written_before = self._usage()
        step()
        cpu, written = self._usage()
        nodes = self._nodes()
        peaks = [peak_bytes(node.pid) for node in nodes]
        resident = [node.memory_info().rss for node in nodes]
        cells = [self._load.multiples(sizes, self.empty_bytes) for sizes in (peaks, resident)]
        cells += [f"{cpu - cpu_before:.1f} s", f"{(written - written_before) // MIB:,} MiB"]
        return " | ".join(cells)

    def _nodes(self) -> list[psutil.Process]:
        return [psutil.Process(node.pid) for node in self._cluster.status().nodes if node.pid]

    def _usage(self) -> tuple[float, int]:
        nodes = self._nodes()
        return cpu_seconds(nodes), written_bytes(node.pid for node in nodes)

    def _write(self, caches: float) -> None:
        for batch in self._load.batches(caches):
            self._client.set_many(batch, ttl=TTL_SECONDS)

    def _start(self) -> None:
        self._cluster.start(seconds=WAIT_SECONDS_MAX)

    def _start_during_writes(self) -> None:
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._write, DURING_FAULT)
            self._start()
            writing.result()
        self._cluster.wait("ready", seconds=WAIT_SECONDS_MAX)


class RedisPhases:
    """The phases that one Redis server has. Its peak is sampled, because it includes a child."""

    def __init__(self, peer: Redis, load: Load) -> None:
        self._peer = peer
        self._load = load
        self._empty_bytes = self._used_bytes()

    def run(self) -> Iterator[tuple[str, str]]:
        """Yield the title and the cells of each phase."""
        with redis.Redis(HOST, int(self._peer.target), socket_timeout=WAIT_SECONDS_MAX) as client:
            client.config_set("maxmemory", self._load.cache_bytes)
            client.config_set("maxmemory-policy", "volatile-lru")
            client.config_rewrite()
            yield "filled", self._measure(partial(self._write, client, FILL))
            yield "replaced", self._measure(partial(self._write, client, REPLACE))
        self._peer.stop()
        yield "started after a kill", self._measure(self._peer.start_again)

    def _measure(self, step: Step) -> str:
        peak = 0
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(step)
            while not running.done():
                peak = max(peak, self._used_bytes())
                time.sleep(SAMPLE_SECONDS)
            running.result()
        used = self._used_bytes()
        sizes = max(peak, used), used
        return " | ".join(self._load.multiples([size], self._empty_bytes) for size in sizes)

    def _used_bytes(self) -> int:
        """Return the memory of the server and its child. Their shared pages count once."""
        used = 0
        for process in self._peer.processes:
            with suppress(psutil.Error):  # A process may end at any time.
                server = psutil.Process(process.pid)
                for each in (server, *server.children()):
                    used += each.memory_full_info().pss
        return used

    def _write(self, client: redis.Redis, caches: float) -> None:
        for batch in self._load.batches(caches):
            pipeline = client.pipeline(transaction=False)
            for key, value in batch.items():
                pipeline.set(key, value, ex=TTL_SECONDS)
            pipeline.execute()
