"""Measures commands on collections at the Redis gateway, beside its SET and GET, and beside Redis.

    benchmarks/run redis collections [--seconds 2] [--rounds 5] [--elements 1000000]

redis-benchmark sends each load over 50 connections, to a cluster of three nodes and to one Redis
server, all with fsync. A small collection has 100 elements, and --elements sets the size of a large
collection. RPOP takes as many elements as LPUSH has just added. Each round gives one ratio. The
output shows the median ratio, with the range in brackets.
"""

import argparse
import subprocess
from itertools import chain
from statistics import median
from typing import Final

from benchmarks.options import UsageError, add_shared_options
from benchmarks.peers.redis import Redis
from benchmarks.peers.redis_benchmark import send_commands
from benchmarks.peers.system import Gateway, System
from benchmarks.rounds import in_rounds, spread_of

CALLERS: Final = 50
SMALL: Final = 100
PART: Final = 10_000
MEMBER: Final = "item__rand_int__"
"""A member of 16 bytes, after redis-benchmark has replaced the placeholder with twelve digits."""
LOADS: Final = {
    "SET": ("SET", f"SET {MEMBER} {MEMBER}"),
    "HSET": ("SET", f"HSET hash:{{size}} {MEMBER} {MEMBER}"),
    "LPUSH": ("SET", f"LPUSH list:{{size}} {MEMBER}"),
    "RPOP": ("SET", "RPOP list:{size}"),
    "SADD": ("SET", f"SADD set:{{size}} {MEMBER}"),
    "ZADD": ("SET", f"ZADD zset:{{size}} __rand_int__ {MEMBER}"),
    "GET": ("GET", f"GET {MEMBER}"),
    "HGET": ("GET", f"HGET hash:{{size}} {MEMBER}"),
    "SISMEMBER": ("GET", f"SISMEMBER set:{{size}} {MEMBER}"),
    "ZSCORE": ("GET", f"ZSCORE zset:{{size}} {MEMBER}"),
}
"""Maps the name of each load to its baseline load and its command."""


def fill(system: System, size: int) -> None:
    """Create a collection of each type with this many elements."""
    for start in range(0, size, PART):
        numbers = range(size)[start : start + PART]
        members = [f"item{number:012}" for number in numbers]
        for command in (
            ["HSET", f"hash:{size}", *chain(*zip(members, members, strict=True))],
            ["RPUSH", f"list:{size}", *members],
            ["SADD", f"set:{size}", *members],
            ["ZADD", f"zset:{size}", *chain(*zip(map(str, numbers), members, strict=True))],
        ):
            client = ["redis-cli", "-e", "-p", system.target]
            subprocess.run([*client, *command], stdout=subprocess.DEVNULL, check=True)


def send(system: System, name: str, size: int, count: int) -> float:
    """Send about this many commands of a load, and return their rate."""
    command = LOADS[name][1].format(size=size).split()
    return send_commands(system.target, command, count, callers=CALLERS, keys=size)


def measure(
    runs: list[tuple[System, int]], seconds: float, rounds: int
) -> dict[tuple[System, int, str], list[float]]:
    """Return the rate in each round, by the system, the size and the load."""
    counts = {run: round(send(run[0], "SET", SMALL, 500) * seconds) for run in runs}
    cases = [
        (system, size, name)
        for system, size in runs
        for name, (reference, _) in LOADS.items()
        if name != reference or size == SMALL
    ]

    def run_round(system: System, size: int, name: str) -> float:
        return send(system, name, size, counts[system, size])

    return in_rounds(run_round, cases, rounds)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--elements", type=int, default=1_000_000, help="of a large collection")
    add_shared_options(parser, seconds=2.0, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure both systems, and print the ratios."""
    large = given.elements
    if large <= SMALL:
        raise UsageError(f"--elements must be more than {SMALL}")
    with Gateway("Raft Cache", "fsync") as ours, Redis("Redis", "fsync") as theirs:
        runs: list[tuple[System, int]] = [(ours, SMALL), (ours, large), (theirs, SMALL)]
        for run in runs:
            fill(*run)
        rates = measure(runs, given.seconds, given.rounds)
    print(f"{'per second':<12}{'ours':>8}{'Redis':>10}  {'to our SET or GET':<20}large to small")
    for name, (reference, _) in LOADS.items():
        small = rates[ours, SMALL, name]
        row = f"{name:<12}{median(small):>8,.0f}{median(rates[theirs, SMALL, name]):>10,.0f}"
        if name != reference:
            row += f"  {spread_of(small, rates[ours, SMALL, reference]):<20}"
            row += spread_of(rates[ours, large, name], small)
        print(row)
