"""Measures scripts, pipelines and single commands at the Redis gateway, beside another commit.

    benchmarks/run redis scripts COMMIT [--seconds 2] [--rounds 9]

Each version runs a cluster of three nodes. Both clusters stay up, and redis-benchmark sends each
load to them in turn. Each round gives one ratio. The output shows the median ratio, with the range
in brackets. The limiter is a script that calls INCRBY, and EXPIRE for a new key. It is also
compared with INCR, with the same number of callers and keys. The time of a call is the processor
time of the gateway and its Lua processes for a script of 50 calls, divided by 50.
"""

import argparse
import subprocess
from dataclasses import dataclass, replace
from statistics import median
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.redis_benchmark import send_commands
from benchmarks.peers.system import Gateway, cpu_seconds
from benchmarks.rounds import in_rounds, spread_of
from benchmarks.versions import checked_out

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
    replace(SETS, title="SET, one caller", callers=1, pipeline=1),
    replace(SETS, title="SET, four callers", callers=4, pipeline=1),
    Load("GET, one caller", ("GET", "key:__rand_int__"), callers=1),
    Load("GET, four callers", ("GET", "key:__rand_int__"), callers=4),
)


def command_of(gateway: Gateway, load: Load) -> list[str]:
    """Return the command of a load; its script is loaded first."""
    if not load.script:
        return list(load.arguments)
    loading = ["redis-cli", "-p", gateway.target, "SCRIPT", "LOAD", load.script]
    digest = subprocess.run(loading, capture_output=True, text=True, check=True).stdout.strip()
    return ["EVALSHA", digest, str(len(load.arguments)), *load.arguments]


def send(gateway: Gateway, load: Load, count: int) -> tuple[float, float]:
    """Send about ``count`` commands. Return their rate, and the CPU microseconds per command."""
    in_flight = load.callers * load.pipeline
    count = max(1, count // in_flight) * in_flight
    command = command_of(gateway, load)
    processes = gateway.gateway_processes()
    before = cpu_seconds(processes)
    rate = send_commands(
        gateway.target, command, count, callers=load.callers, keys=load.keys, pipeline=load.pipeline
    )
    return rate, (cpu_seconds(processes) - before) / count * 1e6


def measure(
    now: Gateway, before: Gateway, seconds: float, rounds: int
) -> dict[tuple[Gateway, Load], list[float]]:
    """Run each load on both gateways, and return the requests per second of each round.

    For the script ``MANY_CALLS``, the result is the processor time per call in microseconds.
    """
    runs = []
    for load in LOADS:
        runs += [(now, load), (before, load)]
        if load.script == LIMITER:
            runs.append((now, load.as_incr))
    for gateway in (now, before):  # GET must find its keys.
        send(gateway, SETS, 3 * KEYS)
    counts = {run: round(send(*run, 200)[0] * seconds) for run in runs}  # the warm-up

    def run_round(gateway: Gateway, load: Load) -> float:
        rate, cpu_us = send(gateway, load, counts[gateway, load])
        counts[gateway, load] = round(rate * seconds)
        return cpu_us / CALLS if load.script == MANY_CALLS else rate

    return in_rounds(run_round, runs, rounds, alternate=True)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit", help="0.2.0 or later")
    add_shared_options(parser, seconds=2.0, rounds=9)


def main(given: argparse.Namespace) -> None:
    """Measure both versions, and print the ratios."""
    with (
        checked_out(given.commit) as (name, folder),
        Gateway("working tree", "fsync") as now,
        Gateway(name, "fsync", folder) as old,
    ):
        results = measure(now, old, given.seconds, given.rounds)
    print(f"{'per second':<22}{'now':>10}{name:>10}  {'ratio':<22}ratio to INCR")
    for load in LOADS:
        ours = results[now, load]
        theirs = results[old, load]
        to_incr = spread_of(ours, results[now, load.as_incr]) if load.script == LIMITER else ""
        medians = f"{median(ours):>10,.0f}{median(theirs):>10,.0f}"
        print(f"{load.title:<22}{medians}  {spread_of(ours, theirs):<22}{to_incr}".rstrip())
