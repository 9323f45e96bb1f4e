"""Measures scripts and pipelines at the Redis gateway, beside its INCR and another commit.

    benchmarks/run redis_speed COMMIT [--seconds 2] [--rounds 9]

A cluster of three nodes of each version is up at the same time, and redis-benchmark sends each load
to them in turn. Each round gives one ratio; printed are the median and, in brackets, the lowest and
highest. The limiter is a script that calls INCRBY, and EXPIRE for a new key. It is also compared
with INCR from as many callers on as many keys. The time of a call is the processor time of the
gateway and its Lua processes for a script of 50 calls, divided by 50.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Final

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent))

from against import check_out, spread_of
from peers.driver import redis_row
from peers.system import Gateway, cpu_seconds

KEYS: Final = 10_000
CALLS: Final = 50
LIMITER: Final = """
local count = redis.call('incrby', KEYS[1], 1)
if count == 1 then redis.call('expire', KEYS[1], 60) end
return count
"""
MANY_CALLS: Final = """
for _, key in ipairs(KEYS) do
  redis.call('set', key, 1)
  redis.call('incrby', key, 2)
  redis.call('get', key)
  redis.call('expire', key, 60)
  redis.call('exists', key)
end
"""


@dataclass(frozen=True)
class Load:
    """What redis-benchmark sends. A ``script`` is called with the ``arguments`` as its keys."""

    title: str
    arguments: tuple[str, ...]
    script: str = ""
    callers: int = 50
    pipeline: int = 1
    keys: int = KEYS

    @property
    def as_incr(self) -> "Load":
        """The same load with ``INCR`` in place of its script."""
        return replace(self, arguments=("INCR", "counter:__rand_int__"), script="")


SETS: Final = Load("SET, pipelines of 32", ("SET", "key:__rand_int__", "v" * 100), pipeline=32)
LOADS: Final = (
    Load("limiter, 50 callers", ("limit:__rand_int__",), LIMITER),
    Load("limiter, one key", ("limit:__rand_int__",), LIMITER, keys=1),
    Load("limiter, one caller", ("limit:__rand_int__",), LIMITER, callers=1),
    Load("us for a call", tuple(f"call:{key}" for key in range(10)), MANY_CALLS, callers=1),
    SETS,
    Load("GET, pipelines of 32", ("GET", "key:__rand_int__"), pipeline=32),
)


def command_of(gateway: Gateway, load: Load) -> list[str]:
    """Return the command of a load; its script is loaded first."""
    if not load.script:
        return [*load.arguments]
    loading = ["redis-cli", "-p", gateway.target, "SCRIPT", "LOAD", load.script]
    digest = subprocess.run(loading, capture_output=True, text=True, check=True).stdout.strip()
    return ["EVALSHA", digest, str(len(load.arguments)), *load.arguments]


def processes_of(gateway: Gateway) -> list[psutil.Process]:
    """Return the process that listens at the port, and its Lua processes."""
    process = next(
        psutil.Process(found.pid)
        for found in psutil.net_connections("tcp")
        if found.status == psutil.CONN_LISTEN and found.laddr[1:] == (int(gateway.target),)
    )
    return [process, *process.children()]


def send(gateway: Gateway, load: Load, count: int) -> tuple[float, float]:
    """Send about this many commands; return their rate, and the processor time of one in us."""
    in_flight = load.callers * load.pipeline
    count = max(1, count // in_flight) * in_flight
    options = ["-p", gateway.target, "-c", load.callers, "-P", load.pipeline, "-r", load.keys]
    command = [*map(str, [*options, "-n", count]), "--csv", *command_of(gateway, load)]
    processes = processes_of(gateway)
    before = cpu_seconds(processes)
    row = redis_row(["redis-benchmark", *command])
    return float(row["rps"]), (cpu_seconds(processes) - before) / count * 1e6


def measure(
    now: Gateway, before: Gateway, seconds: float, rounds: int
) -> dict[tuple[Gateway, Load], list[float]]:
    """Return the result of each round, by the version and the load."""
    runs = []
    for load in LOADS:
        runs += [(now, load), (before, load)]
        if load.script == LIMITER:
            runs.append((now, load.as_incr))
    for gateway in (now, before):  # GET must find its keys.
        send(gateway, SETS, 3 * KEYS)
    counts = {run: round(send(*run, 200)[0] * seconds) for run in runs}  # the warm-up
    results = defaultdict(list)
    for number in range(1, rounds + 1):
        print(f"round {number} of {rounds}", file=sys.stderr)
        for gateway, load in runs if number % 2 else reversed(runs):
            rate, cpu_us = send(gateway, load, counts[gateway, load])
            counts[gateway, load] = round(rate * seconds)
            results[gateway, load].append(cpu_us / CALLS if load.script == MANY_CALLS else rate)
    return results


def main() -> None:
    """Measure both versions, and print the ratios."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run redis_speed",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("commit", help="0.2.0 or later")
    parser.add_argument("--seconds", type=float, default=2.0, help="for each load in each round")
    parser.add_argument("--rounds", type=int, default=9)
    given = parser.parse_args()
    if given.rounds < 1:
        parser.error("--rounds must be at least 1")
    if not (shutil.which("redis-benchmark") and shutil.which("redis-cli")):
        sys.exit("redis-benchmark or redis-cli is missing: apt-get install redis-tools")
    with tempfile.TemporaryDirectory(prefix="raftcache-against-") as folder:
        name = check_out(given.commit, Path(folder))
        with Gateway("working tree", "fsync") as now, Gateway(name, "fsync", Path(folder)) as old:
            results = measure(now, old, given.seconds, given.rounds)
    print(f"{'per second':<22}{'now':>10}{name:>10}  {'ratio':<22}ratio to INCR")
    for load in LOADS:
        ours = results[now, load]
        theirs = results[old, load]
        to_incr = spread_of(ours, results[now, load.as_incr]) if load.script == LIMITER else ""
        medians = f"{median(ours):>10,.0f}{median(theirs):>10,.0f}"
        print(f"{load.title:<22}{medians}  {spread_of(ours, theirs):<22}{to_incr}".rstrip())


if __name__ == "__main__":
    main()
