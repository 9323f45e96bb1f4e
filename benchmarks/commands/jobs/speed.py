"""Compares how many jobs per second Celery, RQ and BullMQ run, with this cache and with Redis.

    benchmarks/run jobs speed [--jobs 1000] [--rounds 5] [--only celery,rq,bullmq]

This cache has three nodes, Redis has one server, and both sync every write. The programs are those
of tests/system/jobs. The jobs do next to nothing, and are all sent first. Then four worker
processes run them, or one with a concurrency of 50 for BullMQ. The first quarter is not timed.
"""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import Final

import redis

from ...options import add_selection, add_shared_options
from ...peers.cluster import JOB_DATABASE, JOB_SETTINGS, redis_port, running_cluster
from ...peers.redis import Redis
from .workers import job_system, print_row, reach, send_jobs

WORKERS: Final = {"celery": 4, "rq": 4, "bullmq": 1}
BULLMQ_CONCURRENCY: Final = 50
WAKE_UPS: Final = 50
IDLE_SECONDS: Final = 0.02


def jobs_per_second(system: str, url: str, number: int) -> float:
    """Send jobs, and time the workers."""
    with job_system(system) as jobs:
        send_jobs(jobs, url, number)
        for worker in range(WORKERS[system]):
            jobs.start(f"worker{worker}", url)
        done, began = reach(jobs, lambda: len(jobs.runs()), number // 4)
        _, ended = reach(jobs, lambda: len(jobs.runs()), number)
    return (number - done) / (ended - began)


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


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_selection(parser, WORKERS)
    add_shared_options(parser, jobs=1000, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure both servers in alternating rounds, and print the medians."""
    peer = Redis("redis", "fsync")
    os.environ["CONCURRENCY"] = str(BULLMQ_CONCURRENCY)
    print("| jobs per second | Raft Cache | Redis | ratio |\n| --- | ---: | ---: | ---: |")
    with peer, running_cluster(shape=JOB_SETTINGS) as site:
        ports = redis_port(site), peer.target
        urls = [f"redis://127.0.0.1:{port}/{JOB_DATABASE}" for port in ports]
        for system in given.only or WORKERS:
            rounds = [
                [jobs_per_second(system, url, given.jobs) for url in urls]
                for _ in range(given.rounds)
            ]
            print_row(system, rounds, median(own / other for own, other in rounds))
        delay_ms, set_ms = wake_up_ms(urls[0])
        print(f"\nAn idle worker gets a job {delay_ms:.1f} ms after its push; SET: {set_ms:.1f} ms")
