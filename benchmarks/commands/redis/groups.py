"""Measures a consumer group at the Redis gateway, beside its SET, and beside Redis.

    benchmarks/run redis groups [--rounds 5] [--entries 1000000]

redis-benchmark sends each load over 50 connections, to a cluster of three nodes and to one Redis
server, all with fsync. A tenth of the stream's entries is pending, and each consumer owns 100
entries. XREADGROUP delivers one new entry. XACK names a random pending entry, so about 2.5 % of the
acknowledgements are repetitions. The output shows the median ratio, with the range in brackets.
"""

import argparse
from collections.abc import Iterable
from itertools import islice, product
from statistics import median
from typing import Final

import redis

from benchmarks.options import UsageError, add_shared_options
from benchmarks.peers.redis import Redis
from benchmarks.peers.redis_benchmark import send_commands
from benchmarks.peers.system import Gateway, System
from benchmarks.rounds import in_rounds, spread_of

CALLERS: Final = 50
ENTRIES_MIN: Final = 1_000
PENDING_PER_CONSUMER: Final = 100
PIPELINE: Final = 1_000
LOADS: Final = {
    "XREADGROUP": "XREADGROUP GROUP workers __rand_int__ COUNT 1 STREAMS jobs >",
    "SET": "SET item__rand_int__ item__rand_int__",
    "XACK": "XACK jobs workers __rand_int__-1",
}


def execute(system: System, commands: Iterable[str]) -> None:
    """Send commands in pipelines."""
    remaining = iter(commands)
    with redis.Redis(port=int(system.target)) as client:
        while chunk := list(islice(remaining, PIPELINE)):
            pipeline = client.pipeline(transaction=False)
            for command in chunk:
                pipeline.execute_command(*command.split())
            pipeline.execute()


def create_group(system: System, consumers: int) -> None:
    """Create the group anew, and deliver the first entries to its consumers."""
    read = f"XREADGROUP GROUP workers {{:012}} COUNT {PENDING_PER_CONSUMER} STREAMS jobs >"
    execute(system, ["XGROUP DESTROY jobs workers", "XGROUP CREATE jobs workers 0"])
    execute(system, map(read.format, range(consumers)))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--entries", type=int, default=1_000_000, help="of the stream")
    add_shared_options(parser, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure both systems, and print the ratios."""
    if given.entries < ENTRIES_MIN:
        raise UsageError(f"--entries must be at least {ENTRIES_MIN}")
    pending = given.entries // 10
    consumers = pending // PENDING_PER_CONSUMER

    def run_round(system: System, name: str) -> float:
        command = LOADS[name].split()
        keys = consumers if name == "XREADGROUP" else pending
        rate = send_commands(system.target, command, pending // 20, callers=CALLERS, keys=keys)
        if name == "XACK":
            create_group(system, consumers)
        return rate

    with Gateway("Raft Cache", "fsync") as ours, Redis("Redis", "fsync") as theirs:
        for system in (ours, theirs):
            execute(system, map("XADD jobs {0}-1 job item{0:012}".format, range(given.entries)))
            create_group(system, consumers)
        rates = in_rounds(run_round, list(product((ours, theirs), LOADS)), given.rounds)
    print(f"{'per second':<12}{'ours':>8}{'Redis':>10}  to our SET")
    for name in LOADS:
        row = f"{name:<12}{median(rates[ours, name]):>8,.0f}{median(rates[theirs, name]):>10,.0f}"
        print(f"{row}  {spread_of(rates[ours, name], rates[ours, 'SET'])}")
