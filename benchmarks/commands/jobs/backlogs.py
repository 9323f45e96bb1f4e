"""Fills queues quickly: the jobs are sent to a Redis server, and copied from there."""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Final

import redis

from .workers import job_system, send_jobs

COPIED_AT_ONCE: Final = 1_000


def commands_for(source: Any, key: bytes) -> Iterator[tuple[Any, ...]]:
    """Yield the commands that copy a key. Streams only record events, and are left out."""
    read = source.execute_command
    match read("TYPE", key):
        case b"string":
            name, items = "SET", [read("GET", key)]
        case b"list":
            name, items = "RPUSH", read("LRANGE", key, 0, -1)
        case b"set":
            name, items = "SADD", list(read("SMEMBERS", key))
        case b"hash":
            name, items = "HSET", list(chain(*read("HGETALL", key).items()))
        case b"zset":
            pairs = source.zrange(key, 0, -1, withscores=True)
            name, items = "ZADD", [item for pair in pairs for item in reversed(pair)]
        case _:
            return
    for start in range(0, len(items), COPIED_AT_ONCE):
        yield name, key, *items[start : start + COPIED_AT_ONCE]


def fill(system: str, number: int, source_url: str, urls: Iterable[str]) -> None:
    """Replace the contents of each database with ``number`` waiting jobs.

    The jobs are sent to ``source_url``, and copied from there to each of ``urls``.
    """
    with redis.Redis.from_url(source_url, protocol=2) as source:
        source.flushdb()
    with job_system(system) as jobs:
        send_jobs(jobs, source_url, number)
    for url in urls:
        _copy(source_url, url)


def _copy(source_url: str, url: str) -> None:
    with (
        redis.Redis.from_url(source_url, protocol=2) as source,
        redis.Redis.from_url(url, protocol=2, socket_timeout=None).pipeline(False) as pipeline,
    ):
        pipeline.flushdb()
        for key in source.keys("*"):
            for command in commands_for(source, key):
                pipeline.execute_command(*command)  # type: ignore[no-untyped-call]
            if len(pipeline) >= COPIED_AT_ONCE:
                pipeline.execute()
        pipeline.execute()
