"""Endless loads whose log entries take very different times to apply.

Each load is a generator. It prepares its data, and then yields the number of operations after each
short step. It sends nothing between two steps.
"""

import itertools
from collections.abc import Callable, Generator, Iterable
from typing import Any, Final, TypeAlias

import redis

from benchmarks.commands.jobs.workers import job_system, reach, send_jobs

from .large_cluster import BATCH, VALUE

SET_KEYS: Final = 100_000
LIST_LENGTH: Final = 100_000
COMMANDS_PER_STEP: Final = 20

Steps: TypeAlias = Generator[int, None, None]


def sets(url: str, size: int) -> Steps:
    """Overwrite strings."""
    numbers = itertools.cycle(range(min(size, SET_KEYS)))
    while True:
        yield _send(url, (("SET", number, VALUE) for number in itertools.islice(numbers, BATCH)))


def stream(url: str, size: int) -> Steps:
    """Add entries to a stream of ``size`` entries, and let a group read them."""
    _fill_stream(url, size)
    while True:
        yield _add_and_read(url)


def claims(url: str, _size: int) -> Steps:
    """Claim the same pending entries again and again."""
    _fill_stream(url, BATCH)
    claim = ("XAUTOCLAIM", "jobs", "workers", "other", 0, 0, "COUNT", BATCH, "JUSTID")
    while True:
        yield _send(url, [claim] * COMMANDS_PER_STEP)


def lrem(url: str, size: int) -> Steps:
    """Append an element to a long list, and remove it with a search from the other end."""
    for first in range(0, min(size, LIST_LENGTH), BATCH):
        _send(url, [("RPUSH", "list", *range(first, first + BATCH))])
    pair = [("RPUSH", "list", "last"), ("LREM", "list", 1, "last")]
    while True:
        yield _send(url, pair * COMMANDS_PER_STEP)


def bullmq(url: str, _size: int) -> Steps:
    """Send jobs, and let a worker run them."""
    with job_system("bullmq") as jobs:
        jobs.start("worker", url)
        while True:
            send_jobs(jobs, url, COMMANDS_PER_STEP)
            reach(jobs, jobs.count_runs, len(jobs.sent))
            yield COMMANDS_PER_STEP


def _fill_stream(url: str, entries: int) -> None:
    _send(url, [("XGROUP", "CREATE", "jobs", "workers", 0, "MKSTREAM")])
    for _ in range(0, entries, BATCH):
        _add_and_read(url)


def _add_and_read(url: str) -> int:
    read = ("XREADGROUP", "GROUP", "workers", "first", "COUNT", BATCH, "STREAMS", "jobs", ">")
    adds = [("XADD", "jobs", "*", "number", number) for number in range(BATCH)]
    return _send(url, [*adds, read])


def _send(url: str, commands: Iterable[tuple[Any, ...]]) -> int:
    """Send commands in one pipeline, and return their number."""
    with redis.Redis.from_url(url, protocol=2, socket_timeout=None) as client:
        client.response_callbacks.clear()  # The replies are not needed.
        pipeline = client.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        return len(pipeline.execute())


LOADS: Final[dict[str, Callable[[str, int], Steps]]] = {
    load.__name__: load for load in (sets, stream, claims, lrem, bullmq)
}
