"""Runs many seeds on all cores, each in a process of its own.

So it is known which seed it was running when one dies or hangs. These processes ignore Ctrl-C:
their parent ends them.
"""

import multiprocessing
import os
import signal
import time
import warnings
from collections import Counter
from collections.abc import Generator
from contextlib import suppress
from itertools import islice
from multiprocessing.connection import Connection, wait
from typing import NamedTuple

import msgspec

from raftcache.common.system.host import usable_processors

from .run import Outcome, RunOptions, run_seed

HANG_SECONDS = 180.0
"""A run without an outcome after this time counts as endless."""
BEAT_SECONDS = 0.5


class Lost(NamedTuple):
    """A seed without an outcome: its worker died or hung."""

    seed: int
    what: str


class Tally:
    """The totals of all seeds so far."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.seeds = 0
        self.events = 0
        self.operations = 0
        self.failed: list[Outcome] = []
        self.lost: list[Lost] = []
        self.faults: Counter[str] = Counter()
        self.points: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()

    @property
    def seconds(self) -> float:
        """The seconds since the start."""
        return time.monotonic() - self.began

    @property
    def ok(self) -> bool:
        """Return whether no seed failed."""
        return not self.failed and not self.lost

    @property
    def fault_count(self) -> int:
        """How many faults were injected."""
        return self.faults.total() + self.points.total()

    def add(self, report: Outcome | Lost) -> None:
        """Add the outcome of a seed."""
        self.seeds += 1
        if isinstance(report, Lost):
            self.lost.append(report)
            return
        self.events += report.events
        self.operations += report.operations
        self.faults.update(report.faults)
        self.points.update(report.points)
        self.counts.update(report.counts)
        if not report.ok:
            self.failed.append(report)


class _Worker:
    """A process that runs one seed."""

    def __init__(self, seed: int, options: RunOptions) -> None:
        self.seed = seed
        context = multiprocessing.get_context("fork")
        self.connection, theirs = context.Pipe(duplex=False)
        self._process = context.Process(target=_work, args=(theirs, seed, options), daemon=True)
        self.deadline = time.monotonic() + HANG_SECONDS
        """From then on, its run counts as endless."""
        with warnings.catch_warnings():
            # Newer Pythons warn about fork with threads. A worker needs no lock that a thread could
            # hold.
            warnings.simplefilter("ignore", DeprecationWarning)
            self._process.start()
        theirs.close()

    def finish(self) -> Outcome | Lost:
        """Return its outcome, and end the process."""
        try:
            if not self.connection.poll():
                return Lost(self.seed, f"the run did not end within {HANG_SECONDS:.0f} s")
            return msgspec.msgpack.decode(self.connection.recv_bytes(), type=Outcome)
        except EOFError:
            self._process.join()
            code = self._process.exitcode
            return Lost(self.seed, f"its worker process died: exit code {code}")
        finally:
            self.end_now()

    def end_now(self) -> None:
        """Kill the process if it is still running."""
        self._process.kill()
        self._process.join()
        self.connection.close()


def run_seeds(
    first: int, end: int, options: RunOptions, *, workers: int | None = None
) -> Generator[Outcome | Lost | None, None, None]:
    """Run the seeds from ``first`` up to but not including ``end``; yield each outcome.

    Also yields None now and then, so that the caller can check the time. To stop early, close the
    iterator: that ends the workers.
    """
    seeds = iter(range(first, end))
    running: list[_Worker] = []
    try:
        while True:
            free = (workers or usable_processors()) - len(running)
            running += [_Worker(seed, options) for seed in islice(seeds, free)]
            if not running:
                return
            ready = wait([worker.connection for worker in running], BEAT_SECONDS)
            for worker in list(running):
                if worker.connection in ready or time.monotonic() >= worker.deadline:
                    running.remove(worker)
                    yield worker.finish()
            yield None
    finally:
        for worker in running:
            worker.end_now()


def _work(connection: Connection, seed: int, options: RunOptions) -> None:
    """Run a seed, in the process of a worker."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with suppress(BrokenPipeError):  # The parent has ended.
        connection.send_bytes(msgspec.msgpack.encode(run_seed(seed, options)))  # `send` pickles.
    os._exit(0)
