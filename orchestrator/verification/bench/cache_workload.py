"""The load of a web application on its cache: processes that each make one blocking call at a time.

Most calls are reads, few keys get most of them, every key has a time to live, and the cache is
full. The benchmarks put the same load on other systems and on other versions of Raft Cache, so this
module uses nothing but the public client.
"""

import multiprocessing
import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Final, Protocol

import msgspec

from raftcache.client import Client, Set

CACHE_BYTES_MIN: Final = 16 * 1024 * 1024
TTL_SECONDS: Final = (600, 3_600)
"""Long enough that the cache stays full."""
_VALUES_MIN: Final = 32
_FILL_BYTES: Final = 128 * 1024
"""The size of the values that are written together when the cache is filled."""


class Workload(msgspec.Struct, frozen=True):
    """What the processes do, and for how long."""

    processes: int
    seconds: float
    warm_up: float
    value_bytes: int = 256
    read_share: float = 0.9
    pause: float = 0.0
    """Seconds between the calls of a process."""


class Calls(msgspec.Struct):
    """The calls that were made after the warm-up."""

    latencies: list[float] = []
    reads: int = 0
    hits: int = 0
    seconds: float = 0.0
    cpu_seconds: float = 0.0
    """CPU time of the calling processes."""

    @property
    def hit_ratio(self) -> float | None:
        """The share of reads that found their key, or None if there were no reads."""
        return self.hits / self.reads if self.reads else None


class Connection(Protocol):
    """A blocking client of some cache."""

    def get(self, key: bytes, /) -> object:
        """Read a key; return None if it does not exist."""

    def set(self, key: bytes, value: bytes, /, *, ttl: int) -> object:
        """Write a key with a time to live in seconds."""

    def fill(self, keys: Sequence[bytes], value: bytes, ttl: int) -> None:
        """Write many keys in the fastest way."""


class RaftCacheConnection(Client[bytes]):
    """The blocking client with its defaults. ``wait`` applies to each set."""

    def __init__(self, endpoint: str, *, wait: bool = True) -> None:
        super().__init__(endpoint, timeout=60, key="")
        if not wait:
            self.set = partial(self.set, wait=False)  # type: ignore[method-assign]

    def fill(self, keys: Sequence[bytes], value: bytes, ttl: int) -> None:
        """Write the keys in one batch."""
        for result in self.batch([Set(key, value, ttl=ttl) for key in keys]):
            if isinstance(result, Exception):
                raise result


def cache_bytes(value_bytes: int) -> int:
    """Return the memory limit that the cache must have."""
    return max(CACHE_BYTES_MIN, _VALUES_MIN * value_bytes)


def run(
    connect: Callable[[], Connection],
    workload: Workload,
    on_begin: Callable[[], None],
    on_end: Callable[[], None],
) -> Calls:
    """Fill the cache unless that was done before, and return the calls of all processes."""
    with multiprocessing.get_context("fork").Pool(workload.processes, _reset_signals) as pool:
        pool.apply(fill, (connect, workload.value_bytes))
        begin = time.monotonic() + workload.warm_up
        running = pool.map_async(
            partial(_call, connect, workload, begin), range(workload.processes), chunksize=1
        )
        running.wait(begin - time.monotonic())
        on_begin()
        parts = running.get()
        on_end()
    return Calls(
        latencies=[latency for part in parts for latency in part.latencies],
        reads=sum(part.reads for part in parts),
        hits=sum(part.hits for part in parts),
        seconds=max(part.seconds for part in parts),
        cpu_seconds=sum(part.cpu_seconds for part in parts),
    )


def _reset_signals() -> None:
    """Leave Ctrl-C and the clean-up to the parent, which ends this process."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def _key(rank: int) -> bytes:
    return b"bench:%010d" % rank


def _keys_that_overfill(value_bytes: int) -> int:
    """Return a number of keys that exceeds the limit, since no cache needs less than 100 B more."""
    return cache_bytes(value_bytes) // (value_bytes + 100) + 1


def fill(connect: Callable[[], Connection], value_bytes: int) -> None:
    """Write the most popular keys, in the order of rising popularity."""
    connection = connect()
    if connection.get(_key(1)) is not None:
        return
    keys = [_key(rank) for rank in range(_keys_that_overfill(value_bytes), 0, -1)]
    step = min(500, _FILL_BYTES // value_bytes + 1)
    for start in range(0, len(keys), step):
        connection.fill(keys[start : start + step], b"v" * value_bytes, TTL_SECONDS[1])


def chooser(value_bytes: int, read_share: float) -> Callable[[], tuple[bytes, int | None]]:
    """Return a function that draws the key of a call, and its time to live if it is a write."""
    random = Random()
    keys = 4 * _keys_that_overfill(value_bytes)
    # Zipf's law: the frequency of a key is inversely proportional to its rank.
    return lambda: (
        _key(int(keys ** random.random())),
        None if random.random() < read_share else random.randint(*TTL_SECONDS),
    )


def _call(connect: Callable[[], Connection], workload: Workload, begin: float, _: int) -> Calls:
    """Call until the time is over, and at least once after ``begin``."""
    connection = connect()
    value = b"v" * workload.value_bytes
    choose = chooser(workload.value_bytes, workload.read_share)

    def call_until(end: float) -> Calls:
        calls = Calls()
        cpu = time.process_time()
        now = time.monotonic()
        while now < end or not calls.latencies:
            if workload.pause:
                time.sleep(workload.pause)
            key, ttl = choose()
            sent = time.monotonic()
            if ttl is None:
                calls.reads += 1
                calls.hits += connection.get(key) is not None
            else:
                connection.set(key, value, ttl=ttl)
            now = time.monotonic()
            calls.latencies.append(now - sent)
        calls.seconds = now - begin
        calls.cpu_seconds = time.process_time() - cpu
        return calls

    call_until(begin)
    return call_until(begin + workload.seconds)
