"""Replays a trace of requests, and compares the misses of the eviction policies with Redis.

    benchmarks/run hit_ratio TRACE [--keys 1500,5000] [--value 1000] [--requests 200000]
                                   [--same-keys]

TRACE has one key for each request, as a 32-bit big-endian integer, and may be compressed with xz. A
key that is missing is set. This cache runs within the process, with the store and the eviction code
of a node. Redis is a real server. It gets the same memory limit on top of what it uses when it is
empty. With --same-keys, Redis instead gets enough memory for as many keys as this cache holds.
"""

import argparse
import lzma
import socket
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks.options import UsageError
from benchmarks.peers.local_cache import LocalCache, key_of
from benchmarks.peers.redis import Redis
from raftcache.settings import Eviction
from raftcache.store.model.commands import Set

POLICIES: Final[Sequence[Eviction]] = ("allkeys-lru", "allkeys-lfu")
PIPELINE: Final = 10
"""Redis counts its buffers as used memory, so few requests are sent at once."""


class RedisCache:
    """A connection to a Redis server."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._replies = connection.makefile("rb")

    def ask(self, command: str) -> bytes:
        """Return the reply to a command."""
        self._connection.sendall(f"{command}\r\n".encode())
        line = self._replies.readline()
        if line.startswith(b"-"):
            raise SystemExit(f"redis refuses `{command}`: {line.decode().strip()}")
        return self._replies.read(int(line[1:]) + 2) if line.startswith(b"$") else line[1:]

    def memory_with(self, keys: Sequence[bytes], value: bytes) -> int:
        """Return the memory that the server uses with these keys."""
        self.ask("flushall")
        self.ask("config set maxmemory 0")
        self.replay(keys, value)
        used = int(self.ask("info memory").split(b"used_memory:")[1].split()[0])
        self.ask("flushall")
        return used

    def replay(self, keys: Sequence[bytes], value: bytes) -> int:
        """Use each key, and set it if it is missing; return the misses."""
        misses = 0
        form = b"*3\r\n$5\r\nSETNX\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"
        for start in range(0, len(keys), PIPELINE):
            part = keys[start : start + PIPELINE]
            self._connection.sendall(b"".join(form % (len(k), k, len(value), value) for k in part))
            misses += sum(int(self._replies.readline()[1:]) for _ in part)
        return misses


def read_trace(path: Path, requests: int) -> list[bytes]:
    """Return the keys of the first requests."""
    with lzma.open(path) if path.suffix == ".xz" else path.open("rb") as file:
        data = file.read(4 * requests)
    return [key_of(number) for (number,) in struct.iter_unpack(">I", data[: len(data) // 4 * 4])]


def compare(redis: RedisCache, trace: list[bytes], keys: int, value: bytes, same_keys: bool) -> str:  # noqa: FBT001 - a flag of the command
    """Return the row of the table for a cache with room for this many keys."""
    limit = keys * Set(key_of(0), value).growth(LocalCache("none", 0).store)
    misses = [
        LocalCache(eviction, limit).replay((key, value) for key in trace) for eviction in POLICIES
    ]
    filled = redis.memory_with([key_of(number) for number in range(keys)], value)
    redis_limit = filled if same_keys else redis.memory_with([], value) + limit
    for policy in POLICIES:
        redis.ask("flushall")
        redis.ask(f"config set maxmemory {redis_limit} maxmemory-policy {policy}")
        misses.append(redis.replay(trace, value))
    shares = " | ".join(f"{100 * count / len(trace):.1f} %" for count in misses)
    ratio = misses[1] / min(misses[2:])
    return f"| {keys:,} | {int(redis.ask('dbsize')):,} | {shares} | {ratio:.2f} |"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("trace", type=Path)
    parser.add_argument("--keys", type=_numbers, default=[1500, 5000], help="sizes of the cache")
    parser.add_argument("--value", type=int, default=1000, help="bytes of each value")
    parser.add_argument("--requests", type=int, default=200_000, help="replay this many at most")
    parser.add_argument("--same-keys", action="store_true", help="let Redis hold as many keys")


def main(given: argparse.Namespace) -> None:
    """Print a table of the misses."""
    try:
        trace = read_trace(given.trace, given.requests)
    except (OSError, EOFError, lzma.LZMAError) as error:
        raise UsageError(f"cannot read {given.trace}: {error}") from error
    if not trace or min(given.keys) < 1 or given.value < 0:
        raise UsageError("the trace and the cache must not be empty, nor --value negative")
    server = Redis("redis", "memory")
    with server, socket.create_connection(("127.0.0.1", int(server.target))) as connection:
        redis = RedisCache(connection)
        print("| keys | keys in Redis | LRU | LFU | Redis LRU | Redis LFU | LFU / best of Redis |")
        print("| ---: " * 7 + "|")
        for keys in given.keys:
            print(compare(redis, trace, keys, bytes(given.value), given.same_keys), flush=True)


def _numbers(text: str) -> list[int]:
    return [int(part) for part in text.split(",")]
