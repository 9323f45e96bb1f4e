"""Measures one caller through each client, beside etcd, Redis and minimal Python baselines.

    benchmarks/run one_caller [--rounds 5] [--seconds 0.6] [--only TEXT,TEXT]

The load is the cache workload of ``benchmarks/run --mix cache``. All systems run at the same time,
and are measured in turn. The output shows the median of the rounds, with the range in brackets. A
ratio compares the median latencies of the same round.
"""

import argparse
import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from statistics import median
from typing import Final, NamedTuple, TypeAlias

from benchmarks.options import add_shared_options
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.floors import Echo, Relay, Replicate
from benchmarks.peers.redis import Redis
from benchmarks.peers.report import describe_host
from benchmarks.peers.system import Gateway, RaftCache, System
from benchmarks.peers.work import Sample, Work
from benchmarks.rounds import ratio

LOADS: Final = {"90 % gets": "cache", "gets": "cache-get", "sets": "cache-set"}

Samples: TypeAlias = dict[tuple[str, str], list[Sample]]
"""The results, keyed by the name of the row and the load."""


class Row(NamedTuple):
    """A system to measure, an optional replacement for its driver, and the mix of each load."""

    system: System
    driver: str = ""
    mixes: dict[str, str] = LOADS
    warm_up: float = 0.2
    """The seconds before each measurement."""


CLIENT = "`Client`"
ASYNC = "`AsyncClient`"
GATEWAY = "redis-py through the gateway"
ETCD = "etcd"
RELAY = "floor: redis-py through a bare relay"
REPLICATE = "floor: replicate and sync"
_CLUSTER: Final = RaftCache("raft cache", "fsync").as_cache()
_GATEWAY: Final = Gateway("gateway", "fsync").as_cache()
ROWS: Final = {
    CLIENT: Row(_CLUSTER),
    ASYNC: Row(_CLUSTER, "ours_awaiting"),
    "`Client` with `wait=False`": Row(_CLUSTER, "ours_no_wait", mixes={"90 % gets": "cache"}),
    "`NearCache`": Row(_CLUSTER, "ours_near", warm_up=1.5),
    GATEWAY: Row(_GATEWAY),
    RELAY: Row(Relay(_GATEWAY), mixes={"gets": "cache-get"}),
    ETCD: Row(Etcd("etcd", "fsync").as_cache()),
    "Redis with `fsync`": Row(Redis("redis", "fsync").as_cache()),
    "Redis in memory": Row(Redis("redis", "memory").as_cache()),
    "floor: echo": Row(Echo("echo", "memory"), mixes={"gets": "get"}),
    REPLICATE: Row(Replicate("replicate", "fsync"), mixes={"sets": "set"}),
}
RATIOS: Final = (
    ("gets", GATEWAY, RELAY),
    ("gets", ASYNC, CLIENT),
    ("sets", GATEWAY, CLIENT),
    ("sets", ASYNC, CLIENT),
    ("sets", CLIENT, REPLICATE),
    ("sets", CLIENT, ETCD),
)


def measure(rows: dict[str, Row], seconds: float, rounds: int) -> Samples:
    """Measure every load on every row, in turn."""
    samples: Samples = defaultdict(list)
    with ExitStack() as stack:
        for system in dict.fromkeys(row.system for row in rows.values()):
            stack.enter_context(system)
        for turn in range(rounds):
            print(f"round {turn + 1} of {rounds}", file=sys.stderr)
            for load in LOADS:
                for name, row in list(rows.items())[:: -1 if turn % 2 else 1]:
                    if load in row.mixes:
                        work = Work(row.mixes[load], 1, seconds, row.warm_up)
                        samples[name, load].append(row.system.measure(work, row.driver))
    return samples


def report(names: Sequence[str], samples: Samples) -> str:
    """Return the table of results and the table of ratios, in Markdown."""
    lines = [f"| one caller | {' | '.join(LOADS)} |", "| --- |" + " ---: |" * len(LOADS)]
    for name in names:
        cells = [_cell(samples[name, load]) if (name, load) in samples else "" for load in LOADS]
        lines.append(f"| {name} | {' | '.join(cells)} |")
    lines += ["", "| load | latency of | compared with | ratio |", "| --- | --- | --- | ---: |"]
    for load, name, other in RATIOS:
        if name in names and other in names:
            pairs = list(zip(samples[name, load], samples[other, load], strict=True))
            lines.append(f"| {load} | {name} | {other} | {ratio(pairs, 'p50_ms')} |")
    return "\n".join(lines)


def _cell(samples: Sequence[Sample]) -> str:
    rates = [sample.per_second for sample in samples]
    latency = median(sample.p50_ms for sample in samples)
    return f"{median(rates):,.0f} [{min(rates):,.0f}-{max(rates):,.0f}], {latency:.3f} ms"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--only", default="", help="rows whose name contains one of these texts")
    add_shared_options(parser, rounds=5, seconds=0.6)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the tables."""
    names = {name for name in ROWS if any(text in name for text in given.only.split(","))}
    if RELAY in names:
        names.add(GATEWAY)  # it has the cluster, and fills it
    for name in list(names):
        if missing := ROWS[name].system.missing():
            print(f"left out: {name} needs {missing}", file=sys.stderr)
            names.remove(name)
    rows = {name: row for name, row in ROWS.items() if name in names}
    samples = measure(rows, given.seconds, given.rounds)
    print(f"{describe_host()}. Operations per second, and the median latency:\n")
    print(report(list(rows), samples))
