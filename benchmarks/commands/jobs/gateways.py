"""Compares the jobs per second of BullMQ and Dramatiq at three gateways with those at one.

    benchmarks/run jobs gateways [--jobs 100000] [--timed 500] [--rounds 3] [--only bullmq,dramatiq]

All their workers run scripts on the same keys. The jobs are sent to a Redis server and copied from
there, which is quicker. Six worker processes then run some of them; those of BullMQ have a
concurrency of 8. An error that a worker logs ends the run.
"""

import argparse
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import chain, cycle
from statistics import median
from typing import Any, Final

import redis

from orchestrator.verification.chaos.gateways import Gateways

from ...options import add_selection, add_shared_options
from ...peers.cluster import JOB_DATABASE, JOB_SETTINGS, running_cluster
from ...peers.redis import Redis
from .workers import job_system, print_row, reach, send_jobs

SYSTEMS: Final = ("bullmq", "dramatiq")
GATEWAYS: Final = ("first", "second", "third")
WORKERS: Final = 6
BULLMQ_CONCURRENCY: Final = 8
COPIED_AT_ONCE: Final = 1_000


def commands_for(source: Any, key: bytes) -> Iterator[tuple[Any, ...]]:
    """Yield the commands that copy a key. Streams only record events, and are left out."""
    read = source.execute_command
    match read("TYPE", key):
        case b"string":
            name, items = "SET", [read("GET", key)]
        case b"list":
            name, items = "RPUSH", read("LRANGE", key, 0, -1)
        case b"hash":
            name, items = "HSET", [*chain(*read("HGETALL", key).items())]
        case b"zset":
            pairs = source.zrange(key, 0, -1, withscores=True)
            name, items = "ZADD", [item for pair in pairs for item in reversed(pair)]
        case _:
            return
    for start in range(0, len(items), COPIED_AT_ONCE):
        yield name, key, *items[start : start + COPIED_AT_ONCE]


def fill(system: str, number: int, source_url: str, url: str) -> None:
    """Replace the keys of a database by that many waiting jobs."""
    with job_system(system) as jobs:
        send_jobs(jobs, source_url, number)
    with (
        redis.Redis.from_url(source_url, protocol=2) as source,
        redis.Redis.from_url(url, protocol=2, socket_timeout=None).pipeline(False) as pipeline,
    ):
        pipeline.flushdb()
        for key in source.keys("*"):
            for command in commands_for(source, key):
                pipeline.execute_command(*command)  # type: ignore[no-untyped-call]
            if len(pipeline) >= COPIED_AT_ONCE:
                pipeline.execute()
        pipeline.execute()


def jobs_per_second(system: str, urls: Sequence[str], timed: int) -> float:
    """Time workers that are spread over these gateways, from when each has run a job."""
    with job_system(system) as jobs:
        for worker, url in zip(range(WORKERS), cycle(urls)):
            jobs.start(f"worker{worker}", url)
        reach(jobs, lambda: len(jobs.workers_of(jobs.runs())), WORKERS)
        before, began = reach(jobs, lambda: len(jobs.runs()), 0)
        after, ended = reach(jobs, lambda: len(jobs.runs()), before + timed)
        if jobs.logs() or jobs.exited():
            raise SystemExit(f"a worker of {system} has failed:\n{jobs.logs()}")
    return (after - before) / (ended - began)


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
            fill(system, given.jobs, f"redis://127.0.0.1:{peer.target}/{JOB_DATABASE}", urls[0])
            rounds = [
                [jobs_per_second(system, some, given.timed) for some in (urls[:1], urls)]
                for _ in range(given.rounds)
            ]
            print_row(system, rounds, median(spread / single for single, spread in rounds))
