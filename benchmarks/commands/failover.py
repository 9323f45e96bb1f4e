"""Measures how long writes fail when the leader is lost, or when all nodes are restarted.

    benchmarks/run failover [--fault kill|pause|isolate|restart] [--times 100] [--callers 32]
                            [--no-detect]

Clients write all the time to a cluster of three nodes. The leader is killed with SIGKILL
(supervisord starts it again), stopped with SIGSTOP, or isolated, again and again. The result is the
time from the fault to the first write that the new leader acknowledges. The times until the
election started and was won are printed, too. With ``--no-detect`` only the election timeout
detects an ended process.

``restart`` restarts all nodes in turn, the leader last, as ``bin/cluster restart --rolling`` does.
The result is the longest time in which no write was acknowledged.
"""

import argparse
import multiprocessing
import os
import signal
import threading
import time
from bisect import bisect_left
from collections.abc import Sequence
from itertools import count, pairwise
from multiprocessing.connection import Connection
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.report import summary
from orchestrator.hosting.cluster import Cluster
from raftcache.client import Client, RequestError

PAUSE_SECONDS: Final = 0.002
"""The pause between a client's writes, because the nodes and this process share few processors."""
WARM_UP_WRITES: Final = 10
"""For each caller. Otherwise the first fault would also measure the start of the callers."""
SETTLE_SECONDS: Final = 0.3
LOST_SECONDS: Final = 0.7
"""How long a leader stays paused or isolated: more than twice the longest election timeout."""
READY_SECONDS_MAX: Final = 60.0


def write(endpoints: Sequence[str], callers: int, parent: Connection) -> None:
    """Write until told to stop; return when writes were acknowledged, in ms, and the errors.

    This runs in a process of its own, which faults of the cluster don't disturb.
    """
    acknowledged: list[float] = []
    errors: list[str] = []
    stopping = threading.Event()

    def run(number: int) -> None:
        with Client(endpoints, timeout=30) as client:
            for turn in count():
                if stopping.wait(PAUSE_SECONDS):
                    return
                try:
                    client.set(f"failover:{number}:{turn % 100}", str(turn))
                    acknowledged.append(time.monotonic() * 1_000)
                except RequestError as error:
                    errors.append(str(error))

    threads = [threading.Thread(target=run, args=(number,)) for number in range(callers)]
    for thread in threads:
        thread.start()
    while len(acknowledged) < WARM_UP_WRITES * callers and not errors:
        time.sleep(PAUSE_SECONDS)
    parent.send("started")
    parent.recv()
    stopping.set()
    for thread in threads:
        thread.join()
    parent.send((sorted(acknowledged), errors))


def fail(cluster: Cluster, fault: str) -> tuple[float, float, float]:
    """Make the leader fail. Return the times of the fault and of the election's start and end."""
    before = cluster.wait("ready", seconds=READY_SECONDS_MAX)
    leader = before.node(str(before.leader))
    assert leader.pid is not None, "a ready node has a process"
    time.sleep(SETTLE_SECONDS)
    at_ms = time.monotonic() * 1_000
    if fault == "isolate":
        at_ms = cluster.isolate(leader.name, wait=False).at_ms
    else:
        os.kill(leader.pid, signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
    try:
        while True:
            after = cluster.wait("leader", seconds=READY_SECONDS_MAX)
            status = after.node(str(after.leader)).status or {}
            if (after.term or 0) > (before.term or 0) and status.get("election"):
                break
        time.sleep(LOST_SECONDS)
    finally:
        if fault == "pause":
            os.kill(leader.pid, signal.SIGCONT)
        elif fault == "isolate":
            cluster.heal()
    return at_ms, status["election"]["started_ms"], status["election"]["won_ms"]


def restart(cluster: Cluster) -> tuple[float, float]:
    """Restart all nodes in turn; return when that began and ended, in ms."""
    cluster.wait("ready", seconds=READY_SECONDS_MAX)
    time.sleep(SETTLE_SECONDS)
    began_ms = time.monotonic() * 1_000
    cluster.restart(rolling=True)
    return began_ms, time.monotonic() * 1_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    faults = ("kill", "pause", "isolate", "restart")
    parser.add_argument("--fault", choices=faults, default="kill")
    parser.add_argument("--times", type=int, help="100; restarts: 5")
    parser.add_argument("--no-detect", action="store_true")
    add_shared_options(parser, callers=32)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    times = range(given.times or (5 if given.fault == "restart" else 100))
    detect = "false" if given.no_detect else "true"
    shape = f"raft: {{detect_disconnects: {detect}}}\nstorage: {{durability: fsync}}\n"
    spawn = multiprocessing.get_context("spawn")
    with running_cluster(shape=shape) as temporary:
        pipe, other = spawn.Pipe()
        arguments = (list(temporary.endpoints.values()), given.callers, other)
        spawn.Process(target=write, args=arguments, daemon=True).start()
        other.close()
        pipe.recv()
        if given.fault == "restart":
            restarts = [restart(temporary.cluster) for _ in times]
        else:
            losses = [fail(temporary.cluster, given.fault) for _ in times]
        pipe.send("stop")
        acknowledged, errors = pipe.recv()
    print(f"{given.fault}, {len(times)} times, {given.callers} callers")
    print(f"{len(acknowledged):,} writes acknowledged, {len(errors)} failed", *errors[:5], sep="\n")
    if given.fault == "restart":
        gaps = []
        for began_ms, ended_ms in restarts:
            first, end = (bisect_left(acknowledged, at_ms) for at_ms in (began_ms, ended_ms))
            gaps.append(max(after - at for at, after in pairwise(acknowledged[first:end])))
        print(summary("longest gap", gaps, "ms"))
        return
    written = [acknowledged[bisect_left(acknowledged, won)] - at for at, _, won in losses]
    print(summary("first write", written, "ms"))
    print(summary("election started", [started - at for at, started, _ in losses], "ms"))
    print(summary("election won", [won - at for at, _, won in losses], "ms"))
