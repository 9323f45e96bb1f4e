"""Times calls with many keys or large values: ``bulk_process.py ENDPOINT REDIS_PORT``.

PYTHONPATH selects the version. Each line of the input is a JSON list of a load's title, its size
and a duration. The answer is a line with the mean seconds of one call.
"""

import asyncio
import json
import os
import random
import sys
import time
from collections.abc import Callable
from functools import cache, cached_property, partial
from typing import Any, Final, NamedTuple, TypeAlias

import django.conf
import flask
import flask_caching
import redis
from django.core.cache import caches

from benchmarks.peers.redis_benchmark import redis_row
from raftcache.client import AsyncClient, Client

Call: TypeAlias = Callable[[], object]

TIMEOUT_SECONDS: Final = 120
VALUE: Final = bytes(100)
LARGE_KEYS: Final = 400
"""How many keys the writes of large values use, and how many of these writes are one call."""
PART: Final = 5_000
"""How many keys or elements are written at a time before a load."""
_LARGE_DATABASE, _SCAN_DATABASE, _PATTERN_DATABASE = 1, 2, 3


class Callers:
    """The clients of one cluster. A public method prepares a call of some size, and returns it."""

    def __init__(self, endpoint: str, port: int) -> None:
        self._endpoint, self._port = endpoint, port
        self._client = Client(endpoint, timeout=TIMEOUT_SECONDS)
        self._runner = asyncio.Runner()
        self._redis = cache(partial(_connect, port))
        self._once = cache(lambda fill, *arguments: fill(*arguments))
        native = {"BACKEND": "raftcache.integrations.django.RaftCache", "LOCATION": [endpoint]}
        url = f"redis://127.0.0.1:{port}/{_PATTERN_DATABASE}"
        other = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url}
        django.conf.settings.configure(CACHES={"default": native, "redis": other})

    def set_by_many(self, size: int) -> Call:
        """Write large values from 50 connections."""
        options = f"-p {self._port} --dbnum {_LARGE_DATABASE} -c 50 -t set -d {size} --csv"
        counts = f"-r {LARGE_KEYS} -n {5 * LARGE_KEYS}"
        return partial(redis_row, ["redis-benchmark", *options.split(), *counts.split()])

    def set_in_pipeline(self, size: int) -> Call:
        """Write large values in one pipeline."""
        pipeline = self._redis(_LARGE_DATABASE).pipeline(transaction=False)
        value = os.urandom(size)
        for number in range(LARGE_KEYS):
            pipeline.set(f"key:{number:012}", value, ex=3_600)
        return partial(pipeline.execute)

    def scan(self, size: int, match: str | None = None) -> Call:
        """List the keys of a database."""
        self._once(self._fill_database, size)
        return lambda: list(self._redis(_SCAN_DATABASE).scan_iter(match))

    def scan_elements(self, size: int, kind: str) -> Call:
        """List the elements of a set (``s``), a hash (``h``) or a sorted set (``z``)."""
        self._once(self._fill_collection, key := f"{kind}scan:{size}", kind, size)
        return lambda: list(getattr(self._redis(0), f"{kind}scan_iter")(key))

    def delete_pattern(self, size: int) -> Call:
        """Delete keys with django-redis."""
        backend: Any = caches["redis"]
        backend.set_many(_values(size))
        return partial(backend.delete_pattern, "user:*")

    def get_many(self, size: int) -> Call:
        """Read keys with ``Client``."""
        self._once(self._fill_client, size)
        return partial(self._client.get_many, _values(size))

    def get_many_async(self, size: int) -> Call:
        """Read keys with ``AsyncClient``."""
        self._once(self._fill_client, size)
        keys = _values(size)
        return lambda: self._runner.run(self._async_client.get_many(keys))

    def get_many_django(self, size: int) -> Call:
        """Read keys with the backend for Django."""
        self._once(_fill_backend, caches["default"], size)
        return partial(caches["default"].get_many, _values(size))

    def get_many_flask(self, size: int) -> Call:
        """Read keys with the backend for Flask-Caching."""
        self._once(_fill_backend, self._flask, size)
        return partial(self._flask.get_many, *_values(size))

    def set_many(self, size: int) -> Call:
        """Write keys with ``Client``."""
        return partial(self._client.set_many, _values(size), ttl=3_600)

    def put_many(self, size: int) -> Call:
        """Put jobs into an empty work queue."""
        queue = self._client.queue("jobs")
        queue.clear()
        return partial(queue.put_many, [VALUE] * size)

    def range_with_scores(self, size: int) -> Call:
        """Read a whole sorted set."""
        self._once(self._fill_collection, key := f"zrange:{size}", "z", size)
        return partial(self._redis(0).zrange, key, 0, -1, withscores=True)

    def remove_range(self, size: int, by: str) -> Call:
        """Remove the lower half of a sorted set by ``rank`` or ``score``."""
        self._fill_collection("zremrange", "z", 2 * size)
        return partial(getattr(self._redis(0), f"zremrangeby{by}"), "zremrange", 0, size - 1)

    def union(self, size: int) -> Call:
        """Store the union of two sorted sets that have half of their members in common."""
        keys = [f"zunion:{size}:{first}" for first in (0, size // 2)]
        self._once(self._fill_collection, keys[0], "z", size)
        self._once(self._fill_collection, keys[1], "z", size, size // 2)
        self._redis(0).delete("zunion")
        return partial(self._redis(0).zunionstore, "zunion", keys)

    @cached_property
    def _async_client(self) -> AsyncClient[bytes]:
        return AsyncClient(self._endpoint, timeout=TIMEOUT_SECONDS)

    @cached_property
    def _flask(self) -> Any:
        config = {
            "CACHE_TYPE": "raftcache.integrations.flask_caching.RaftCache",
            "CACHE_RAFTCACHE_ENDPOINTS": self._endpoint,
        }
        return flask_caching.Cache(flask.Flask(__name__), config=config).cache

    def _fill_client(self, size: int) -> None:
        self._client.set_many(_values(size))

    def _fill_database(self, size: int) -> None:
        keys = list(_values(size))
        for start in range(0, size, PART):
            self._redis(_SCAN_DATABASE).mset(dict.fromkeys(keys[start : start + PART], VALUE))

    def _fill_collection(self, key: str, kind: str, size: int, first: int = 0) -> None:
        """The order of the members is not that of their scores, as in a leaderboard."""
        client = self._redis(0)
        client.delete(key)
        scores = random.Random(first).sample(range(size), size)  # noqa: S311 - no secret
        pairs = [(f"user:{number}", score) for number, score in enumerate(scores, first)]
        for start in range(0, size, PART):
            part = dict(pairs[start : start + PART])
            if kind == "s":
                client.sadd(key, *part)
            elif kind == "h":
                client.hset(key, mapping=part)
            else:
                client.zadd(key, part)


def _connect(port: int, database: int) -> Any:
    return redis.Redis(port=port, db=database, socket_timeout=TIMEOUT_SECONDS)


def _values(size: int) -> dict[str, bytes]:
    return {f"user:{number}:cart": VALUE for number in range(size)}


def _fill_backend(backend: Any, size: int) -> None:
    backend.set_many(_values(size), timeout=86_400)


class Load(NamedTuple):
    """What prepares a call, and the usual sizes: bytes of a value, or a number of items."""

    prepare: Callable[[Callers, int], Call]
    sizes: tuple[int, ...]


LOADS: Final = {
    "SET, 50 callers": Load(Callers.set_by_many, (10_000, 100_000)),
    "SET, pipeline": Load(Callers.set_in_pipeline, (10_000, 100_000)),
    "SCAN": Load(Callers.scan, (10_000,)),
    "SCAN, pattern": Load(partial(Callers.scan, match="*:cart"), (10_000,)),
    "SSCAN": Load(partial(Callers.scan_elements, kind="s"), (10_000,)),
    "HSCAN": Load(partial(Callers.scan_elements, kind="h"), (10_000,)),
    "ZSCAN": Load(partial(Callers.scan_elements, kind="z"), (10_000,)),
    "delete_pattern": Load(Callers.delete_pattern, (1_000,)),
    "get_many, Client": Load(Callers.get_many, (1_000,)),
    "get_many, AsyncClient": Load(Callers.get_many_async, (1_000,)),
    "get_many, Django": Load(Callers.get_many_django, (1_000,)),
    "get_many, Flask": Load(Callers.get_many_flask, (1_000,)),
    "set_many": Load(Callers.set_many, (1_000,)),
    "put_many": Load(Callers.put_many, (10_000,)),
    "ZRANGE WITHSCORES": Load(Callers.range_with_scores, (1_000, 10_000)),
    "ZREMRANGEBYRANK": Load(partial(Callers.remove_range, by="rank"), (50_000,)),
    "ZREMRANGEBYSCORE": Load(partial(Callers.remove_range, by="score"), (50_000,)),
    "ZUNIONSTORE": Load(Callers.union, (100_000,)),
}


def mean_seconds(prepare: Callable[[], Call], seconds: float) -> float:
    """Repeat a call for about this long, with its preparation; return the time of the call."""
    end = time.perf_counter() + seconds
    durations: list[float] = []
    while not durations or time.perf_counter() < end:
        call = prepare()
        began = time.perf_counter()
        call()
        durations.append(time.perf_counter() - began)
    return sum(durations) / len(durations)


def main() -> None:
    """Answer each line of the input."""
    callers = Callers(sys.argv[1], int(sys.argv[2]))
    for title, size, seconds in map(json.loads, sys.stdin):
        print(mean_seconds(partial(LOADS[title].prepare, callers, size), seconds), flush=True)


if __name__ == "__main__":
    main()
