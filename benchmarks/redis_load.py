"""Measures the Redis gateway with redis-benchmark, beside AsyncClient and Redis.

    benchmarks/run redis_load [--connections 50] [--seconds 2] [--rounds 3]

All three get the same load, in turn: values of 100 bytes, 10,000 keys, and one command at a time on
each connection. The cluster has three nodes. Redis is one server that syncs each write to disk.
"""

import argparse
import asyncio
import contextlib
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.client import AsyncClient

KEYS: Final = 10_000
VALUE: Final = bytes(100)
COMMANDS: Final = ("SET", "GET")
OURS = "redis-benchmark, gateway"
NATIVE = "AsyncClient"
REDIS = "redis-benchmark, Redis"


def with_redis_benchmark(port: int, command: str, connections: int, count: int) -> float:
    """Send this many commands; return how many were answered per second."""
    load = ["-t", command, "-c", connections, "-n", count, "-r", KEYS, "-d", len(VALUE)]
    arguments = ["redis-benchmark", "-p", port, "--csv", *load]
    done = subprocess.run([*map(str, arguments)], capture_output=True, text=True, check=True)
    return float(done.stdout.splitlines()[-1].split(",")[1].strip('"'))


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


@contextlib.contextmanager
def redis_server(port: int, folder: Path) -> Iterator[None]:
    """Run Redis, with its files in a folder."""
    options = ["--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    arguments = ["redis-server", *options, "--appendonly", "yes", "--appendfsync", "always"]
    with subprocess.Popen(arguments, cwd=folder, stdout=subprocess.PIPE) as process:
        try:
            if not any(b"Ready to accept" in line for line in process.stdout or ()):
                sys.exit(f"redis-server did not start at port {port}")
            yield
        finally:
            process.kill()


def measure(connections: int, seconds: float, rounds: int) -> dict[tuple[str, str], list[float]]:
    """Return the rates of each round, by the system and the command."""
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with TemporaryCluster(clients=connections + 500) as cluster:
        cluster.up()
        port = int(cluster.serve_redis().rpartition(":")[2])

        def run(system: str, command: str, count: int) -> float:
            if system == NATIVE:
                endpoints = [*cluster.endpoints.values()]
                return asyncio.run(with_client(endpoints, command, connections, count))
            return with_redis_benchmark(port - (system == REDIS), command, connections, count)

        with redis_server(port - 1, cluster.folder):
            loads = [(system, command) for command in COMMANDS for system in (OURS, NATIVE, REDIS)]
            counts = {load: round(run(*load, KEYS) * seconds) for load in loads}  # the warm-up
            for number in range(1, rounds + 1):
                print(f"round {number} of {rounds}", file=sys.stderr)
                for load in loads:
                    rates[load].append(run(*load, counts[load]))
    return rates


def main() -> None:
    """Measure, and print the medians."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run redis_load",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--connections", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each load in each round")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    if not (shutil.which("redis-server") and shutil.which("redis-benchmark")):
        sys.exit("redis-server or redis-benchmark is missing: apt-get install redis-server")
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


if __name__ == "__main__":
    main()
