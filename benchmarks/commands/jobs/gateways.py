"""Compares the jobs per second of BullMQ and Dramatiq with one gateway and with three gateways.

    benchmarks/run jobs gateways [--jobs 100000] [--timed 500] [--rounds 3] [--only bullmq,dramatiq]

All their workers run scripts on the same keys. The jobs are sent to a Redis server and copied from
there, which is quicker. Six worker processes then run some of the jobs. BullMQ's workers have a
concurrency of 8. An error that a worker logs ends the run.
"""

import argparse
import os
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import cycle
from statistics import median
from typing import Final

from benchmarks.options import add_selection, add_shared_options
from benchmarks.peers.cluster import JOB_DATABASE, JOB_SETTINGS, running_cluster
from benchmarks.peers.redis import Redis
from orchestrator.verification.chaos.jobs.gateways import Gateways

from .backlogs import fill
from .workers import job_system, reach

SYSTEMS: Final = ("bullmq", "dramatiq")
GATEWAYS: Final = ("first", "second", "third")
WORKERS: Final = 6
BULLMQ_CONCURRENCY: Final = 8


def jobs_per_second(system: str, urls: Sequence[str], timed: int) -> float:
    """Measure workers spread over these gateways, starting once each worker has run a job."""
    with job_system(system) as jobs:
        for worker, url in zip(range(WORKERS), cycle(urls)):
            jobs.start(f"worker{worker}", url)
        reach(jobs, lambda: len(jobs.workers_of(jobs.runs())), WORKERS)
        before, began = reach(jobs, lambda: len(jobs.runs()), 0)
        after, ended = reach(jobs, lambda: len(jobs.runs()), before + timed)
        if jobs.logs() or jobs.exited():
            raise SystemExit(f"a worker of {system} has failed:\n{jobs.logs()}")
    return (after - before) / (ended - began)


def print_row(system: str, rounds: Sequence[Sequence[float]], ratio: float) -> None:
    """Print a table row with the median of each of the two measured rates, and their ratio."""
    first, second = map(median, zip(*rounds, strict=True))
    print(f"| {system} | {first:,.0f} | {second:,.0f} | {ratio:.2f} |", flush=True)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--timed", type=int, default=500, help="jobs in each measurement")
    add_selection(parser, SYSTEMS)
    add_shared_options(parser, jobs=100_000, rounds=3)


def main(given: argparse.Namespace) -> None:
    """Measure one gateway and three in alternating rounds, and print the medians."""
    peer = Redis("redis", "memory")
    os.environ["CONCURRENCY"] = str(BULLMQ_CONCURRENCY)
    print("| jobs per second | one gateway | three | ratio |\n| --- | ---: | ---: | ---: |")
    with peer, running_cluster(shape=JOB_SETTINGS) as site, ExitStack() as stack:
        gateways = Gateways(site.endpoints, site.cluster.paths.logs, GATEWAYS)
        stack.enter_context(closing(gateways)).start()
        urls = [f"redis://{address}/{JOB_DATABASE}" for address in gateways.addresses.values()]
        for system in given.only or SYSTEMS:
            fill(system, given.jobs, f"redis://127.0.0.1:{peer.target}/{JOB_DATABASE}", urls[:1])
            rounds = [
                [jobs_per_second(system, some, given.timed) for some in (urls[:1], urls)]
                for _ in range(given.rounds)
            ]
            print_row(system, rounds, median(spread / single for single, spread in rounds))
