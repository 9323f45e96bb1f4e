"""Runs the senders and workers of tests/system/jobs."""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.system.jobs.systems import SENDER, JobSystem

WAIT_SECONDS_MAX: Final = 600.0


@contextmanager
def job_system(name: str) -> Iterator[JobSystem]:
    """Prepare a job system in a temporary folder, and end its processes afterwards."""
    with tempfile.TemporaryDirectory() as folder, JobSystem(name, Path(folder)) as jobs:
        yield jobs


def send_jobs(jobs: JobSystem, url: str, number: int) -> None:
    """Send further jobs, and wait until all are accepted."""
    if not jobs.sent:
        jobs.start(SENDER, url)
    for _ in range(number):
        jobs.send()
    reach(jobs, lambda: len(jobs.accepted()), len(jobs.sent))


def reach(jobs: JobSystem, count: Callable[[], int], wanted: int) -> tuple[int, float]:
    """Wait until ``count()`` reaches ``wanted``. Return the count and the monotonic time."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while (found := count()) < wanted:
        if jobs.exited() or time.monotonic() > deadline:
            raise SystemExit(f"{found} of {wanted} jobs are done:\n{jobs.logs()}")
        time.sleep(0.02)
    return found, time.monotonic()
