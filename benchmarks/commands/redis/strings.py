"""Measures the Redis gateway with redis-benchmark, beside AsyncClient and Redis.

    benchmarks/run redis strings [--connections 50] [--seconds 2] [--rounds 3]

All three get the same load, in turn: values of 100 bytes, 10,000 keys, and one command at a time on
each connection. The cluster has three nodes. Redis is one server that syncs each write to disk.
"""

import argparse
import asyncio
import random
import statistics
import time
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.cluster import redis_port, running_cluster
from benchmarks.peers.redis import Redis
from benchmarks.peers.redis_benchmark import send_commands
from benchmarks.rounds import in_rounds
from raftcache.client import AsyncClient

KEYS: Final = 10_000
VALUE: Final = bytes(100)
COMMANDS: Final = {
    "SET": ("SET", "key:__rand_int__", "v" * len(VALUE)),
    "GET": ("GET", "key:__rand_int__"),
}
OURS = "redis-benchmark, gateway"
NATIVE = "AsyncClient"
REDIS = "redis-benchmark, Redis"


async def with_client(endpoints: list[str], command: str, callers: int, count: int) -> float:
    """Make this many calls; return how many were answered per second."""
    names = [b"redis/0/key:%012d" % number for number in range(KEYS)]
    keys = iter(random.choices(names, k=count))  # noqa: S311 - no secret

    async def call() -> None:
        for key in keys:
            await (cache.set(key, VALUE) if command == "SET" else cache.get(key))

    async with AsyncClient(endpoints, key="") as cache:
        await cache.set(names[0], VALUE)
        start = time.perf_counter()
        await asyncio.gather(*(call() for _ in range(callers)))
        return count / (time.perf_counter() - start)


def measure(connections: int, seconds: float, rounds: int) -> dict[tuple[str, str], list[float]]:
    """Return the rates of each round, by the system and the command."""
    with Redis("Redis", "fsync") as redis, running_cluster(clients=connections + 500) as cluster:
        ports = {OURS: redis_port(cluster), REDIS: int(redis.target)}

        def run(system: str, command: str, count: int) -> float:
            if system == NATIVE:
                endpoints = list(cluster.endpoints.values())
                return asyncio.run(with_client(endpoints, command, connections, count))
            return send_commands(
                ports[system], COMMANDS[command], count, callers=connections, keys=KEYS
            )

        def run_round(system: str, command: str) -> float:
            return run(system, command, counts[system, command])

        loads = [(system, command) for command in COMMANDS for system in (OURS, NATIVE, REDIS)]
        counts = {load: round(run(*load, KEYS) * seconds) for load in loads}  # the warm-up
        return in_rounds(run_round, loads, rounds)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_shared_options(parser, connections=50, seconds=2.0, rounds=3)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the medians."""
    rates = measure(given.connections, given.seconds, given.rounds)
    print(f"{'per second':<28}" + "".join(f"{command:>10}" for command in COMMANDS))
    for system in (OURS, NATIVE, REDIS):
        medians = [statistics.median(rates[system, command]) for command in COMMANDS]
        print(f"{system:<28}" + "".join(f"{median:>10,.0f}" for median in medians))
    shares = [
        statistics.median(
            a / b for a, b in zip(rates[OURS, command], rates[NATIVE, command], strict=True)
        )
        for command in COMMANDS
    ]
    print(f"{'gateway / AsyncClient':<28}" + "".join(f"{share:>10.0%}" for share in shares))
