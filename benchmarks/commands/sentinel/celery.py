"""Counts the Celery tasks that a failover loses, with this cache and with Redis and Sentinel.

    benchmarks/run sentinel celery [--times 3] [--fault 10s] [--down-after 2s]

Each system has three servers that sync every write. One process sends up to 50 tasks of 30 ms per
second, and a worker with two processes and ``acks_late`` runs them. The leader or primary is
killed, or cut off from the other servers. In one partition the worker still reaches that server,
and in the other partition only the sender does. With this cache, sender and worker use the gateway,
so the two partitions are the same.

A task is lost if it was accepted, has not run, and is not stored in the end. The pause is the
longest time in which no task ended, from the fault until the sender stops.

With ``--down-after 1s``, the Sentinels sometimes consider the healthy new primary down, and their
second failover loses hundreds of tasks.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import redis

from benchmarks.options import add_shared_options
from benchmarks.peers.cluster import JOB_DATABASE
from benchmarks.peers.redis import HOST
from benchmarks.peers.system import ROOT
from benchmarks.rounds import in_rounds
from orchestrator.cli.command import to_seconds

from .servers import Servers, systems_to_compare

KILLED: Final = "killed"
WORKER_CUT_OFF: Final = "cut off from servers and worker"
FAULTS: Final = (KILLED, "cut off from servers", WORKER_CUT_OFF)
CALM_SECONDS: Final = 2.0
"""How long the load runs undisturbed before and after the fault."""
START_SECONDS_MAX: Final = 120.0
_PROGRAM: Final = ROOT / "benchmarks/peers/celery_tasks.py"


class Result(NamedTuple):
    """The figures of one fault."""

    accepted: int
    lost: int
    pause_seconds: float
    has_worker_exited: bool


@contextmanager
def running(folder: Path, *arguments: str) -> Iterator["subprocess.Popen[bytes]"]:
    """Run the worker or the sender, and kill all its processes afterwards."""
    with subprocess.Popen(
        [sys.executable, "-P", str(_PROGRAM), *arguments],
        cwd=folder,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def measure(servers: Servers, kind: str, folder: Path, fault_seconds: float) -> Result:
    """Send tasks through one fault."""
    fault = servers.kill if kind == KILLED else servers.cut
    sender_arguments = [servers.broker_url, *map(str, servers.bypass_ports)]
    worker_arguments = [servers.broker_url] if kind == WORKER_CUT_OFF else sender_arguments
    with running(folder, "work", *worker_arguments) as worker:
        with running(folder, "send", *sender_arguments):
            await_first_task(folder)
            time.sleep(CALM_SECONDS)
            began = time.monotonic()
            fault.begin()
            time.sleep(fault_seconds)
            fault.end()
            time.sleep(CALM_SECONDS)
            ended = time.monotonic()
        time.sleep(CALM_SECONDS)  # A worker that is killed may lose a task that it has just taken.
        has_exited = worker.poll() is not None
        stored = stored_tasks(servers.port())
        time.sleep(CALM_SECONDS)
        stored |= stored_tasks(servers.port())
    runs = [line.split() for line in (folder / "ran").read_text().splitlines()]
    accepted = set((folder / "accepted").read_text().split())
    lost = accepted - stored - {task_id for task_id, _ in runs}
    times = sorted([began, ended, *(float(at) for _, at in runs if began < float(at) < ended)])
    pause = max(after - before for before, after in pairwise(times))
    return Result(len(accepted), len(lost), pause, has_exited)


def await_first_task(folder: Path) -> None:
    """Wait until the worker has run a task."""
    deadline = time.monotonic() + START_SECONDS_MAX
    while not (folder / "ran").exists():
        if time.monotonic() > deadline:
            raise SystemExit(f"Celery has run no task after {START_SECONDS_MAX:g} s")
        time.sleep(0.05)


def stored_tasks(port: int) -> set[str]:
    """Return the tasks that wait in the queue, or that a worker has not acknowledged."""
    with redis.Redis(HOST, port, JOB_DATABASE, protocol=2) as client:
        waiting, taken = client.pipeline().lrange("celery", 0, -1).hvals("unacked").execute()
    messages = [*map(json.loads, waiting), *(json.loads(entry)[0] for entry in taken)]
    return {message["headers"]["id"] for message in messages}


def row(fault: str, system: str, results: list[Result]) -> str:
    """Return the line of the table for one fault of one system."""
    accepted = sum(result.accepted for result in results)
    lost = sum(result.lost for result in results)
    pause = median(result.pause_seconds for result in results)
    exits = sum(result.has_worker_exited for result in results)
    return f"| {fault} | {system} | {accepted:,} | {lost:,} | {pause:.1f} s | {exits} |"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--fault", type=to_seconds, default=10.0, metavar="10s")
    add_shared_options(parser, times=3, down_after="2s")


def main(given: argparse.Namespace) -> None:
    """Measure the systems in turn, and print the sums and the median pause."""
    systems = systems_to_compare(given.down_after)

    def run_round(fault: str, system: str) -> Result:
        with systems[system]() as servers, tempfile.TemporaryDirectory() as folder:
            result = measure(servers, fault, Path(folder), given.fault)
        print(row(fault, system, [result]), file=sys.stderr)
        return result

    cases = [(fault, system) for fault in FAULTS for system in systems]
    rounds = in_rounds(run_round, cases, given.times)
    print("| the leader or primary is | system | accepted | lost | pause | workers that exited |")
    print("| --- | --- | ---: | ---: | ---: | ---: |")
    for (fault, system), results in rounds.items():
        print(row(fault, system, results))
