"""Measures how long writes fail when the cable of the leader's host is disconnected.

    benchmarks/run hosts [--round-trip 1ms] [--times 50] [--quiet 60s]

The three hosts are network namespaces, connected by a switch that delays all packets, so this needs
root. The nodes use the timeouts that ``raftcache render`` selects for the round-trip time. A client
on a fourth host writes all the time. The result is the time from the disconnection to the first
acknowledgement of a write that began later. With ``--quiet``, nothing is disconnected, and the
result is the number of elections in that time.
"""

import argparse
import sys
import tempfile
import threading
import time
from importlib import import_module
from pathlib import Path
from typing import Any

from benchmarks.options import UsageError, add_shared_options
from benchmarks.peers.report import summary
from orchestrator.cli.command import to_seconds
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.timing import with_round_trip
from raftcache.client import Client

hosts: Any = import_module("tests.system.hosts.network")  # tests have no types

SETTLE_SECONDS = 1.0


class Writer:
    """Writes one key after the other, and remembers when each write began and was acknowledged."""

    def __init__(self, client: Client) -> None:
        self.acknowledged: list[tuple[float, float]] = []
        self._client = client
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._stopping.wait(0.002):
            began = time.monotonic()
            self._client.set("written", str(began), timeout=60)
            self.acknowledged.append((began, time.monotonic()))

    def next_after(self, moment: float) -> float:
        """Wait for a write that began after a moment; return when it was acknowledged."""
        position = len(self.acknowledged)
        while True:
            for began, ended in self.acknowledged[position:]:
                position += 1
                if began >= moment:
                    return ended
            time.sleep(0.001)

    def stop(self) -> None:
        """Stop writing."""
        self._stopping.set()
        self._thread.join()


def flags(round_trip_ms: int) -> tuple[str, ...]:
    """Return the timeouts of the nodes."""
    spec = with_round_trip(Spec(), round_trip_ms)
    low, high = spec.election_timeout_min_ms, spec.election_timeout_max_ms
    timeout = f"{low}ms-{high}ms"
    return ("--raft-heartbeat", f"{spec.heartbeat_ms}ms", "--raft-election-timeout", timeout)


def measure(network: Any, writer: Writer, times: int) -> list[float]:
    """Disconnect the leader again and again; return the milliseconds without a write."""
    found = []
    for _ in range(times):
        leader = network.leader()
        time.sleep(SETTLE_SECONDS)
        unplugged = time.monotonic()
        network.unplug(leader)
        found.append(1_000 * (writer.next_after(unplugged) - unplugged))
        sys.stderr.write(f"{found[-1]:.0f} ms  ")
        sys.stderr.flush()
        network.plug(leader)
        while not leader.status().get("caught_up") or leader.status().get("role") != "follower":
            time.sleep(0.1)
    return found


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--round-trip", type=to_seconds, default=0.001, metavar="1ms")
    parser.add_argument("--quiet", type=to_seconds, metavar="60s")
    add_shared_options(parser, times=50)


def main(given: argparse.Namespace) -> int:
    """Measure, and print the result."""
    if reason := hosts.missing():
        raise UsageError(reason)
    round_trip_ms = round(1_000 * given.round_trip)
    with tempfile.TemporaryDirectory(prefix="raftcache-hosts-") as folder:
        network = hosts.Network(Path(folder), 3, flags(round_trip_ms))
        try:
            network.link_all(hosts.Link(delay_ms=round_trip_ms / 2))
            for host in network.hosts:
                host.start()
            network.leader()
            with network.client() as client:
                writer = Writer(client)
                try:
                    report(network, writer, given)
                finally:
                    writer.stop()
        finally:
            network.close()
    return 0


def report(network: Any, writer: Writer, given: argparse.Namespace) -> None:
    """Print the result of one of the two measurements."""
    if given.quiet is None:
        found = measure(network, writer, given.times)
        sys.stdout.write("\n" + summary("time without writes", found, "ms") + "\n")
        return
    before = network.leader().status()["term"]
    time.sleep(given.quiet)
    after = network.leader().status()["term"]
    sys.stdout.write(f"{after - before} elections in {given.quiet:g} s\n")
