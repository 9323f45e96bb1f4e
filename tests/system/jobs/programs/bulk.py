"""Helpers for the Python programs that make bulk calls.

The JavaScript and Ruby programs work in the same way. Each program uses the same queue as the
sender and the worker, with backlogs of ``BULK_JOBS`` jobs. If a library call sends separate
commands for each job, it gets only ``LOOP_JOBS`` jobs, and the rest of the backlog is written
directly.
"""

import contextlib
import json
import os
import time
from collections.abc import Iterable, Iterator

from .common import append

SIZE = int(os.environ["BULK_JOBS"])
LOOP_SIZE = int(os.environ["LOOP_JOBS"])


def names_of(batch: str) -> list[str]:
    return [f"{batch}-{number}" for number in range(SIZE)]


@contextlib.contextmanager
def timed(call: str, count: int = SIZE) -> Iterator[None]:
    start = time.monotonic()
    yield
    append("calls", f"{call}, {count} jobs: {time.monotonic() - start:.1f} s")


def expect(expected: list[str], actual: Iterable[str]) -> None:
    """Record the expected and the actual jobs in the file ``found``, for the test to compare.

    The test allows for jobs that the worker has taken or the sender has added meanwhile.
    """
    append("found", json.dumps({"expected": expected, "actual": list(actual)}))
