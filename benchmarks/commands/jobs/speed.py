"""Compares the jobs per second of job systems with this cache, another commit and Redis.

    benchmarks/run jobs speed [COMMIT] [--rounds 7] [--jobs N]
                              [--only celery,rq,sidekiq,bullmq,bullmq-random]

This cache has three nodes, Redis has one server, and both sync every write. The programs come from
tests/system/jobs, and the jobs do next to nothing. Celery and RQ have four worker processes,
Sidekiq has 10 threads, and BullMQ has a concurrency of 50, with numbered or random job IDs.

All servers stay up, each with a backlog and its own workers. The workers take turns of a few
seconds, and are paused in between. The beginning of a turn is not timed. Each round gives one
ratio. The output shows the median ratio, with the range in brackets. The processor time is the
total of the nodes, the gateway and its Lua processes.
"""

import argparse
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from statistics import median
from typing import Final, NamedTuple

import redis

from benchmarks.options import add_selection, add_shared_options, positive_int
from benchmarks.peers.redis import Redis
from benchmarks.peers.system import System
from benchmarks.rounds import in_rounds, spread_of
from benchmarks.versions import checked_out

from .backlogs import fill
from .turns import JobGateway, Turn, Workers, backlog_for, url_of
from .workers import job_system


class Load(NamedTuple):
    """The workers of a job system, and how many jobs are timed in each turn."""

    system: str
    timed: int
    processes: int = 1
    concurrency: int = 1
    job_ids: str = "numbered"


LOADS: Final = {
    "celery": Load("celery", 200, processes=4),
    "rq": Load("rq", 40, processes=4),
    "sidekiq": Load("sidekiq", 1_500, concurrency=10),
    "bullmq": Load("bullmq", 500, concurrency=50),
    "bullmq-random": Load("bullmq", 300, concurrency=50, job_ids="random"),
}
REDIS_FACTOR: Final = 3
"""The multiplier for the jobs that Redis runs. Its turns would otherwise be too short to time."""
WAKE_UPS: Final = 50
IDLE_SECONDS: Final = 0.02
HEADER: Final = """\
| load | server | jobs/s | working tree / server | log entries per job | processor ms per job |
| --- | --- | ---: | ---: | ---: | ---: |"""


def measure(
    load: Load, clusters: Sequence[JobGateway], peer: Redis, rounds: int
) -> dict[System, list[Turn]]:
    """Let the workers of each server run in turn, and return each server's measurements."""
    os.environ.update(CONCURRENCY=str(load.concurrency), JOB_IDS=load.job_ids)
    backlog = backlog_for(load.timed, rounds)
    fill(load.system, backlog, url_of(peer), map(url_of, clusters))
    with ExitStack() as stack:
        cases = []
        for server in (*clusters, peer):
            workers = Workers(stack.enter_context(job_system(load.system)), server, backlog)
            workers.start(load.processes)
            cases.append((workers, load.timed * (REDIS_FACTOR if server is peer else 1)))
        results = in_rounds(Workers.take_turn, cases, rounds, alternate=True)
    return {workers.server: turns for (workers, _), turns in results.items()}


def print_rows(name: str, results: dict[System, list[Turn]], ours: System) -> None:
    """Print the medians of each server, and the ratio of our rate to its rate."""
    our_rates = [turn.per_second for turn in results[ours]]
    for server, turns in results.items():
        rates, entries, processor_ms = zip(*turns, strict=True)
        cells = (
            name,
            server.name,
            f"{median(rates):,.0f}",
            "" if server is ours else spread_of(our_rates, rates),
            f"{median(entries):.2f}" if isinstance(server, JobGateway) else "",
            f"{median(processor_ms):.2f}",
        )
        print(f"| {' | '.join(cells)} |", flush=True)


def wake_up_ms(url: str) -> tuple[float, float]:
    """Measure how quickly a push wakes a blocked ``BRPOP``.

    Return two medians: the time from the reply of ``LPUSH`` to the reply of ``BRPOP``, and, for
    comparison, the latency of a ``SET``.
    """
    delays, sets = [], []
    with (
        redis.Redis.from_url(url, protocol=2, socket_timeout=None) as client,
        ThreadPoolExecutor(1) as waiter,
    ):
        for _ in range(WAKE_UPS):
            received = waiter.submit(lambda: (client.brpop("idle", 1), time.monotonic()))
            time.sleep(IDLE_SECONDS)
            began = time.monotonic()
            client.set("other", "value")
            sets.append(time.monotonic() - began)
            time.sleep(IDLE_SECONDS)
            client.lpush("idle", "job")
            pushed = time.monotonic()
            delays.append(received.result()[1] - pushed)
    return median(delays) * 1_000, median(sets) * 1_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit", nargs="?", help="0.3.0 or later (default: only Redis)")
    parser.add_argument(
        "--jobs", type=positive_int, help="timed jobs in each turn (default: depends on the load)"
    )
    add_selection(parser, LOADS)
    add_shared_options(parser, rounds=7)


def main(given: argparse.Namespace) -> None:
    """Measure the servers in alternating rounds, and print the medians."""
    ours, peer = JobGateway("working tree", "fsync"), Redis("Redis", "fsync")
    clusters = [ours]
    with ExitStack() as stack:
        if given.commit:
            commit, folder = stack.enter_context(checked_out(given.commit))
            clusters.append(JobGateway(commit, "fsync", folder))
        for server in (peer, *clusters):
            stack.enter_context(server)
        print(HEADER)
        for name in given.only or LOADS:
            load = LOADS[name]._replace(timed=given.jobs or LOADS[name].timed)
            print_rows(name, measure(load, clusters, peer, given.rounds), ours)
        delay_ms, set_ms = wake_up_ms(url_of(ours))
        print(f"\nAn idle worker gets a job {delay_ms:.1f} ms after its push; SET: {set_ms:.1f} ms")
