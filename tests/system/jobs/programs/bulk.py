"""What the programs that make bulk calls share. Those in JavaScript and Ruby work in the same way.

They use the queue of the sender and the worker, with backlogs of ``BULK_JOBS`` jobs. Where a
library sends commands for each job in a loop, only ``LOOP_JOBS`` jobs take that way, and the rest
of the backlog is written directly.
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
    """Let the test check that exactly these jobs were found, unless the worker has taken them."""
    append("found", json.dumps({"expected": expected, "actual": [*actual]}))
