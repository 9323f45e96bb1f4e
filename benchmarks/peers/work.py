"""The load that every system gets, and what is measured."""

import math
import sys
import time
from collections.abc import Sequence
from typing import Final

import msgspec

KEYS: Final = 10_000
VALUE: Final = b"v" * 256
MIXES: Final = ("set", "get", "90/10")
CACHE_MIXES: Final = {
    "cache": (0.9, 0.0),
    "cache-get": (1.0, 0.0),
    "cache-set": (0.0, 0.0),
    "cache-get-10/s": (1.0, 0.1),
}
"""Variants of the cache workload: the share of reads, and the seconds between calls."""
CACHE_BYTES: Final = 16 * 1024 * 1024
PROCESSES_MAX: Final = 8
WARM_UP_SECONDS: Final = 1.0
_STRIDE: Final = 7_919  # a prime: all keys are used, and neighbours are far apart


class Work(msgspec.Struct, frozen=True):
    """A load: each of ``callers`` waits for its reply before it sends the next request."""

    mix: str
    """``set``, ``get`` (linearizable), ``90/10``, ``queue``, ``collections``, or a cache mix."""
    callers: int
    seconds: float
    warm_up: float = WARM_UP_SECONDS
    batch: int = 1
    """Operations in a request."""
    value_bytes: int = len(VALUE)
    """The size of a value, for the drivers that can vary it."""


class Sample(msgspec.Struct, frozen=True):
    """The results of one run."""

    per_second: float
    p50_ms: float
    p99_ms: float
    driver_us: float
    """CPU time of the load generator, in microseconds per operation."""
    driver_cores: float
    """The load generator's CPU time per elapsed time. Near 1, the generator is the bottleneck."""
    server_us: float = 0.0
    """CPU time of all server processes, in microseconds per operation."""
    resident_bytes: int = 0
    """Memory of all server processes at the end."""
    hit_ratio: float | None = None
    """The share of reads that found their key, in the cache workload."""
    operations: float = 0.0
    """The operations in the time during which the servers were observed."""
    written_bytes: int = 0
    """What all server processes have written for these operations."""
    peak_bytes: int = 0
    """The sum of the peak memory of all server processes, if it was measured."""
    errors: int = 0
    """The calls that have failed, for the drivers that go on after an error."""


def works_of(mixes: str, callers: str, seconds: float, batch: int = 1) -> list[Work]:
    """Return a load for each combination of the comma-separated mixes and numbers of callers.

    A caller of the cache workload is a process, so its numbers are limited.
    """
    works = []
    for mix in mixes.split(","):
        most = PROCESSES_MAX if mix == "cache" else 1 if mix in CACHE_MIXES else math.inf
        counts = dict.fromkeys(int(min(int(count), most)) for count in callers.split(","))
        works += [
            Work(mix, count, seconds, min(seconds, WARM_UP_SECONDS), batch) for count in counts
        ]
    return works


def key(number: int) -> bytes:
    """Return one of the keys: 16 bytes."""
    return b"bench:%010d" % (number * _STRIDE % KEYS)


def is_set(work: Work, number: int) -> bool:
    """Return whether the operation with this number writes."""
    return work.mix == "set" or (work.mix == "90/10" and number % 10 == 0)


def say(line: str) -> None:
    """Send a line to the parent process."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


class Meter:
    """Records the replies after the warm-up.

    It sends ``begin`` and ``end`` to the parent process, which then reads the CPU time of the
    servers.
    """

    def __init__(self, work: Work) -> None:
        self._batch = work.batch
        self._begin = time.perf_counter() + work.warm_up
        self._end = self._begin + work.seconds
        self._latencies: list[float] = []
        self._cpu = 0.0
        self._started = 0.0
        self.over = False

    def note(self, sent: float, now: float) -> bool:
        """Record when a request was sent and answered; return whether to continue."""
        if now < self._begin or self.over:
            return not self.over
        if not self._started:
            self._started = now
            self._cpu = time.process_time()
            say("begin")
            return True
        self._latencies.append(now - sent)
        if now >= self._end:
            self._cpu = time.process_time() - self._cpu
            self._end = now
            self.over = True
            say("end")
        return not self.over

    def sample(self) -> Sample:
        """Return the results."""
        assert self.over, "the time is not over"
        latencies = sorted(self._latencies)
        seconds = self._end - self._started
        operations = len(latencies) * self._batch
        return Sample(
            per_second=operations / seconds,
            p50_ms=percentile(latencies, 50) * 1_000,
            p99_ms=percentile(latencies, 99) * 1_000,
            driver_us=self._cpu / operations * 1e6,
            driver_cores=self._cpu / seconds,
        )


def percentile(ordered: Sequence[float], percent: int) -> float:
    """Return a percentile of sorted numbers."""
    return ordered[min(len(ordered) - 1, len(ordered) * percent // 100)]
