"""Compares how many jobs per second Celery, RQ and BullMQ run, with this cache and with Redis.

    benchmarks/run job_speed [--jobs 1000] [--rounds 5] [--only celery,rq,bullmq]

This cache has three nodes, Redis has one server, and both sync every write. The programs are those
of tests/system/jobs. The jobs do next to nothing, and are all sent first. Then four worker
processes run them, or one with a concurrency of 50 for BullMQ. The first quarter is not timed.
"""

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
sys.path.insert(0, str(Path(__file__).resolve().parent))

import redis
from peers.redis import Redis

from orchestrator.hosting.temporary import TemporaryCluster
from tests.system.jobs.systems import SENDER, JobSystem

WORKERS: Final = {"celery": 4, "rq": 4, "bullmq": 1}
BULLMQ_CONCURRENCY: Final = 50
WAKE_UPS: Final = 50
IDLE_SECONDS: Final = 0.02
WAIT_SECONDS_MAX: Final = 600.0
SHAPE: Final = "storage: {durability: fsync}\ncache: {never_evict: [15]}\ngateway: {redis: auto}\n"


def jobs_per_second(system: str, url: str, number: int) -> float:
    """Send jobs, and time the workers."""
    with tempfile.TemporaryDirectory() as folder, JobSystem(system, Path(folder)) as jobs:
        send_jobs(jobs, url, number)
        for worker in range(WORKERS[system]):
            jobs.start(f"worker{worker}", url)
        done, began = reach(jobs, lambda: len(jobs.runs()), number // 4)
        _, ended = reach(jobs, lambda: len(jobs.runs()), number)
    return (number - done) / (ended - began)


def send_jobs(jobs: JobSystem, url: str, number: int) -> None:
    """Empty the database, send jobs, and wait until all are accepted."""
    with redis.Redis.from_url(url, protocol=2) as client:
        client.flushdb()
    jobs.start(SENDER, url)
    for _ in range(number):
        jobs.send()
    reach(jobs, lambda: len(jobs.accepted()), number)


def wake_up_ms(url: str) -> tuple[float, float]:
    """Return the median time from an acknowledged push to a waiting pop's reply, and of a SET."""
    delays, sets = [], []
    with redis.Redis.from_url(url, protocol=2) as client, ThreadPoolExecutor(1) as waiter:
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


def reach(jobs: JobSystem, count: Callable[[], int], wanted: int) -> tuple[int, float]:
    """Wait until a count is reached; return the count and the time."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while (found := count()) < wanted:
        if jobs.exited() or time.monotonic() > deadline:
            raise SystemExit(f"{found} of {wanted} jobs are done:\n{jobs.logs()}")
        time.sleep(0.02)
    return found, time.monotonic()


def main() -> None:
    """Measure both servers in alternating rounds, and print the medians."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run job_speed",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--jobs", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default=",".join(WORKERS), metavar="celery,rq,bullmq")
    given = parser.parse_args()
    systems = given.only.split(",")
    if not set(systems) <= set(WORKERS):
        parser.error(f"--only takes some of {', '.join(WORKERS)}")
    peer = Redis("redis", "fsync")
    if missing := peer.missing():
        raise SystemExit(f"benchmarks/run job_speed needs {missing}")
    os.environ["CONCURRENCY"] = str(BULLMQ_CONCURRENCY)
    print("| jobs per second | Raft Cache | Redis | ratio |\n| --- | ---: | ---: | ---: |")
    with peer, TemporaryCluster(shape=SHAPE) as site:
        site.up()
        ports = site.cluster.state.redis.rpartition(":")[2], peer.target
        urls = [f"redis://127.0.0.1:{port}/15" for port in ports]
        for system in systems:
            rounds = [
                [jobs_per_second(system, url, given.jobs) for url in urls]
                for _ in range(given.rounds)
            ]
            ours, theirs = map(median, zip(*rounds, strict=True))
            ratio = median(own / other for own, other in rounds)
            print(f"| {system} | {ours:,.0f} | {theirs:,.0f} | {ratio:.2f} |", flush=True)
        delay_ms, set_ms = wake_up_ms(urls[0])
        print(f"\nAn idle worker gets a job {delay_ms:.1f} ms after its push; SET: {set_ms:.1f} ms")


if __name__ == "__main__":
    main()
