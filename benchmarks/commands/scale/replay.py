"""Compares the slowest start after each load with a start from a fresh snapshot.

    benchmarks/run scale replay [--only sets,stream,claims,lrem,bullmq] [--seconds 30]
                                [--entries 1000000] [--keys 1]

Each load gets three new nodes (fsync), whose cache has --keys other keys. One follower is started
three times. The load pauses meanwhile, and each time ends when the follower has caught up.

1. The load runs for --seconds, and then until the follower completes a snapshot. The follower is
   killed, and that snapshot is deleted, so the follower has its longest log.
2. The follower is down while the load runs for --seconds again. It starts and catches up.
3. The follower starts from a fresh snapshot.

The bound is three times the last start, plus 5 s, plus 1 s for each 10 MB of its snapshot.
"""

import argparse
import sys
import time
from contextlib import closing
from typing import Final, NamedTuple

from benchmarks.options import add_selection, add_shared_options, positive_int
from benchmarks.peers.cluster import JOB_DATABASE, redis_port, running_cluster
from orchestrator.admin.observe.events import subscribe
from orchestrator.hosting.cluster import Cluster
from raftcache.client import Client, Set

from .large_cluster import TIMEOUT_SECONDS, VALUE, WAIT_SECONDS_MAX, batches, take_snapshots
from .replay_loads import LOADS, Steps

SHAPE: Final = (
    f"cache: {{max_bytes: 4GiB, never_evict: [{JOB_DATABASE}]}}\nstorage: {{durability: fsync}}\n"
)
HEADER: Final = """\
| load | operations/s | longest log | after an absence | fresh snapshot | size | slowest / bound |
| --- | ---: | ---: | ---: | ---: | ---: | ---: |"""


class Starts(NamedTuple):
    """The durations of a follower's starts, in seconds, and the size of its fresh snapshot."""

    longest_log: float
    after_absence: float
    fresh: float
    snapshot_mb: float

    @property
    def durations(self) -> tuple[float, float, float]:
        """The three starts, in their order."""
        return self.longest_log, self.after_absence, self.fresh

    @property
    def share_of_bound(self) -> float:
        """The slowest start, divided by the bound."""
        return max(self.durations) / (3 * self.fresh + 5 + self.snapshot_mb / 10)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "--entries",
        type=positive_int,
        default=1_000_000,
        help="the length of the stream, and the most data of other loads (default: %(default)s)",
    )
    add_selection(parser, LOADS)
    add_shared_options(parser, seconds=30, keys=1)


def main(given: argparse.Namespace) -> None:
    """Measure each load, and print its row."""
    print(HEADER)
    for name in given.only or LOADS:
        print(f"preparing the load {name}", file=sys.stderr)
        with running_cluster(shape=SHAPE) as site:
            fill_cache(site.cluster, given.keys)
            url = f"redis://127.0.0.1:{redis_port(site)}/{JOB_DATABASE}"
            with closing(LOADS[name](url, given.entries)) as steps:
                next(steps)
                rate = run_for(steps, given.seconds)
                starts = measure_starts(site.cluster, steps, given.seconds)
        durations = " | ".join(f"{seconds:.1f} s" for seconds in starts.durations)
        bound = f"{starts.snapshot_mb:,.0f} MB | {starts.share_of_bound:.2f}"
        print(f"| {name} | {rate:,.0f} | {durations} | {bound} |", flush=True)


def fill_cache(cluster: Cluster, count: int) -> None:
    """Write keys that the load does not use."""
    with Client(cluster.client_endpoints, timeout=TIMEOUT_SECONDS) as client:
        for keys in batches(0, count, count, scatter=True):
            client.batch([Set(key, VALUE) for key in keys])


def run_for(steps: Steps, seconds: float) -> float:
    """Continue a load, and return its operations per second."""
    began = time.monotonic()
    operations = 0
    while (elapsed := time.monotonic() - began) < seconds:
        operations += next(steps)
    return operations / elapsed


def measure_starts(cluster: Cluster, steps: Steps, seconds: float) -> Starts:
    """Start one follower in each of the three states."""
    view = cluster.wait("leader")
    follower = next(node.name for node in view.nodes if node.name != view.leader)
    take_snapshots(cluster, [follower])
    _, index, _ = run_until_snapshot(cluster, steps, [follower])
    cluster.kill(follower)
    delete_snapshot(cluster, follower, index)
    longest_log = time_start(cluster)

    cluster.kill(follower)
    run_for(steps, seconds)
    after_absence = time_start(cluster)

    for _ in range(2):  # The first request may get a snapshot that began before the last write.
        take_snapshots(cluster, [follower])
    cluster.kill(follower)
    size_bytes = max(cluster.paths.data(follower).glob("snapshot-*")).stat().st_size
    return Starts(longest_log, after_absence, time_start(cluster), size_bytes / 1e6)


def run_until_snapshot(cluster: Cluster, steps: Steps, names: list[str]) -> tuple[str, int, int]:
    """Continue a load until one of these nodes has completed a snapshot.

    Return that node, the index of its snapshot, and the number of operations meanwhile.
    """
    events = subscribe(
        [node.events for node in cluster.state.nodes if node.name in names], poll_ms=0
    )
    operations = 0
    while (event := next(events)) is None or event["kind"] != "snapshot_taken":
        if event is None:
            operations += next(steps)
    return event["node"], event["index"], operations


def delete_snapshot(cluster: Cluster, name: str, index: int) -> int:
    """Delete a snapshot of a node that is down, and return its bytes."""
    [file] = cluster.paths.data(name).glob(f"snapshot-{index:020d}-*")
    size_bytes = file.stat().st_size
    file.unlink()
    return size_bytes


def time_start(cluster: Cluster) -> float:
    """Start the nodes that are down, and return the seconds until they have caught up."""
    began = time.monotonic()
    cluster.start(seconds=WAIT_SECONDS_MAX)
    return time.monotonic() - began
