"""Runs the senders and workers of tests/system/jobs, and reports their speed."""

import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Final

import redis

from tests.system.jobs.systems import SENDER, JobSystem

WAIT_SECONDS_MAX: Final = 600.0


@contextmanager
def job_system(name: str) -> Iterator[JobSystem]:
    """Prepare a job system in a temporary folder, and end its processes afterwards."""
    with tempfile.TemporaryDirectory() as folder, JobSystem(name, Path(folder)) as jobs:
        yield jobs


def send_jobs(jobs: JobSystem, url: str, number: int) -> None:
    """Empty the database, send jobs, and wait until all are accepted."""
    with redis.Redis.from_url(url, protocol=2) as client:
        client.flushdb()
    jobs.start(SENDER, url)
    for _ in range(number):
        jobs.send()
    reach(jobs, lambda: len(jobs.accepted()), number)


def reach(jobs: JobSystem, count: Callable[[], int], wanted: int) -> tuple[int, float]:
    """Wait until a count is reached; return the count and the time."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while (found := count()) < wanted:
        if jobs.exited() or time.monotonic() > deadline:
            raise SystemExit(f"{found} of {wanted} jobs are done:\n{jobs.logs()}")
        time.sleep(0.02)
    return found, time.monotonic()


def print_row(system: str, rounds: Sequence[Sequence[float]], ratio: float) -> None:
    """Print the medians of the two rates that each round has, and their ratio."""
    first, second = map(median, zip(*rounds, strict=True))
    print(f"| {system} | {first:,.0f} | {second:,.0f} | {ratio:.2f} |", flush=True)
