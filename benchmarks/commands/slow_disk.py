"""Measures the median write of one caller while each sync of one of three nodes takes 50 ms longer.

    benchmarks/run slow_disk [--rounds 7] [--seconds 0.5]

Each round measures without a fault, and with a slow disk on each node. A ratio compares the median
latencies of the same round. The output shows the median of the rounds, with the range in brackets.
"""

import argparse
import time
from functools import partial
from statistics import median
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.report import describe_host
from benchmarks.rounds import in_rounds, spread_of
from orchestrator import Cluster, temporary_cluster

DELAY_MS: Final = 50
HEALTHY: Final = "none"
CASES: Final = (HEALTHY, "leader", "first follower", "second follower")


def median_write_ms(cluster: Cluster, seconds: float, case: str) -> float:
    """Write for some seconds, with a slow disk on the node that ``case`` names."""
    cluster.heal()
    cluster.wait_ready()
    if case != HEALTHY:
        nodes = dict(zip(CASES[1:], [cluster.leader, *cluster.followers], strict=True))
        cluster.disk(nodes[case], delay_ms=DELAY_MS)
    durations = []
    with cluster.client() as client:
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            client.set("key", bytes(100))
            durations.append(time.monotonic() - began)
    return 1_000 * median(durations)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_shared_options(parser, rounds=7, seconds=0.5)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the table."""
    with temporary_cluster(3) as cluster:
        measure = partial(median_write_ms, cluster, given.seconds)
        results = in_rounds(measure, [(case,) for case in CASES], given.rounds, alternate=True)
    print(f"{describe_host()}\n\n| slow disk | median write | ratio |\n| --- | ---: | ---: |")
    for (case,), values in results.items():
        print(f"| {case} | {median(values):.2f} ms | {spread_of(values, results[HEALTHY,])} |")
