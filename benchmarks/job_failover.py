"""Counts the Celery tasks that a failover loses, with this cache and with Redis and Sentinel.

    benchmarks/run job_failover [--times 3] [--fault 10s] [--down-after 1s]

Each system has three servers that sync every write. One process sends up to 50 tasks of 30 ms per
second, and a worker with two processes and ``acks_late`` runs them. The leader or primary is
killed, or cut off from the other servers. In one cut the worker still reaches it, and in the other
only the sender does. With this cache both use the gateway, so the two cuts are the same.

A task is lost if it was accepted, has not run, and is not stored in the end. The pause is the
longest time in which no task ended, from the fault until the sender stops.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
sys.path.insert(0, str(Path(__file__).resolve().parent))

import redis
from peers.sentinel import HOST, RedisWithSentinel

from orchestrator.cli.command import to_seconds
from orchestrator.hosting.temporary import TemporaryCluster

KILLED: Final = "killed"
WORKER_CUT_OFF: Final = "cut off from servers and worker"
FAULTS: Final = (KILLED, "cut off from servers", WORKER_CUT_OFF)
DATABASE: Final = 15
CALM_SECONDS: Final = 2.0
"""Before the fault, and after it."""
START_SECONDS_MAX: Final = 120.0
_PROGRAM: Final = Path(__file__).with_name("peers") / "celery_tasks.py"


class Broker(NamedTuple):
    """A system that is running."""

    sender: list[str]
    worker: list[str]
    """The arguments with which each of them connects."""
    begin_fault: Callable[[], object]
    end_fault: Callable[[], object]
    port: Callable[[], int]
    """Returns the port at which the tasks are stored now."""


class Result(NamedTuple):
    """The figures of one fault."""

    accepted: int
    lost: int
    pause_seconds: float
    has_worker_exited: bool


@contextmanager
def raft_cache(fault: str) -> Iterator[Broker]:
    """Run three nodes and a Redis gateway."""
    shape = f"cache: {{never_evict: [{DATABASE}]}}\ngateway: {{redis: auto}}\n"
    with TemporaryCluster(shape=f"storage: {{durability: fsync}}\n{shape}") as site:
        site.up()
        cluster = site.cluster
        port = int(cluster.state.redis.rpartition(":")[2])
        url = [f"redis://{HOST}:{port}/{DATABASE}"]
        begin = partial(cluster.kill if fault == KILLED else cluster.isolate, "leader", wait=False)
        yield Broker(
            url, url, begin, cluster.start if fault == KILLED else cluster.heal, lambda: port
        )


@contextmanager
def redis_with_sentinel(down_after: float, fault: str) -> Iterator[Broker]:
    """Run three servers and three Sentinels."""
    with RedisWithSentinel(down_after, 0) as system:
        url = ";".join(f"sentinel://{HOST}:{port}/{DATABASE}" for port in system.sentinel_ports)
        direct = [url, *map(str, system.relay_and_primary_ports)]
        worker = [url] if fault == WORKER_CUT_OFF else direct
        if fault == KILLED:
            yield Broker(direct, worker, system.kill, lambda: None, system.primary_port)
        else:
            yield Broker(direct, worker, system.cut, system.heal, system.primary_port)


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


def measure(broker: Broker, folder: Path, fault_seconds: float) -> Result:
    """Send tasks through one fault."""
    with running(folder, "work", *broker.worker) as worker:
        with running(folder, "send", *broker.sender):
            await_first_task(folder)
            time.sleep(CALM_SECONDS)
            began = time.monotonic()
            broker.begin_fault()
            time.sleep(fault_seconds)
            broker.end_fault()
            time.sleep(CALM_SECONDS)
            ended = time.monotonic()
        time.sleep(CALM_SECONDS)  # A worker that is killed may lose a task that it has just taken.
        has_exited = worker.poll() is not None
        stored = stored_tasks(broker.port())
        time.sleep(CALM_SECONDS)
        stored |= stored_tasks(broker.port())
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
    with redis.Redis(HOST, port, DATABASE, protocol=2) as client:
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


def main() -> None:
    """Measure the systems in turn, and print the sums and the median pause."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run job_failover",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--times", type=int, default=3)
    parser.add_argument("--fault", type=to_seconds, default=10.0, metavar="10s")
    parser.add_argument("--down-after", type=to_seconds, default=1.0, metavar="1s")
    given = parser.parse_args()
    if shutil.which("redis-server") is None:
        raise SystemExit("benchmarks/run job_failover needs Debian's package redis-server")
    systems: dict[str, Callable[[str], AbstractContextManager[Broker]]] = {
        "Raft Cache": raft_cache,
        "Redis with Sentinel": partial(redis_with_sentinel, given.down_after),
    }
    rounds: dict[tuple[str, str], list[Result]] = {
        (fault, system): [] for fault in FAULTS for system in systems
    }
    for turn in range(1, given.times + 1):
        for (fault, system), results in rounds.items():
            with systems[system](fault) as broker, tempfile.TemporaryDirectory() as folder:
                results.append(measure(broker, Path(folder), given.fault))
            print(f"{turn}/{given.times} {row(fault, system, results[-1:])}", file=sys.stderr)
    print("| the leader or primary is | system | accepted | lost | pause | workers that exited |")
    print("| --- | --- | ---: | ---: | ---: | ---: |")
    for (fault, system), results in rounds.items():
        print(row(fault, system, results))


if __name__ == "__main__":
    main()
