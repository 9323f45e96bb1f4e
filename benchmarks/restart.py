"""Measures how long nodes with many keys take to start, just before a snapshot is due.

    benchmarks/run restart [--keys 3000000] [--snapshot-wal 64MiB]

Three nodes (fsync) are filled with keys of 13 bytes and values of 100, and take a snapshot. Then
the keys are overwritten until a node begins its next snapshot, and all nodes are killed. So each
node has to restore all keys, and to apply a long log.

The results are the times for the start of all nodes, for the start of one follower, and for a
rolling restart. During the rolling restart, a client writes all the time.
"""

import argparse
import itertools
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
sys.path.insert(0, str(Path(__file__).resolve().parent))

from fill import PAUSE_SECONDS, VALUE, batches, fill_by_batches
from growth import take_snapshots

from orchestrator.admin.observe.events import subscribe
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.client import Client
from raftcache.errors import RequestError


def until_snapshot(cluster: Cluster, count: int) -> Iterator[list[str]]:
    """Yield batches of the keys, again and again, until a node begins a snapshot."""
    endless = itertools.cycle(batches(0, count, count))
    for event in subscribe([node.events for node in cluster.state.nodes], poll_ms=0):
        if event is None:
            yield next(endless)
        elif event["kind"] == "snapshot_started":
            return


def prepare(cluster: Cluster, count: int) -> None:
    """Give each node a snapshot with all keys, and as much log as makes the next one due."""
    print(f"writing {count:,} keys", file=sys.stderr)
    fill_by_batches(cluster.client_endpoints, batches(0, count, count))
    print("taking snapshots", file=sys.stderr)
    names = [node.name for node in cluster.wait("ready").nodes]
    for _ in range(2):  # The first request may get a snapshot that began before the last write.
        take_snapshots(cluster, names)
    print("overwriting keys until a snapshot is due", file=sys.stderr)
    fill_by_batches(cluster.client_endpoints, until_snapshot(cluster, count))


@contextmanager
def timed(title: str) -> Iterator[None]:
    """Print how long the block takes."""
    began = time.monotonic()
    yield
    print(f"{title}: {time.monotonic() - began:.1f} s", flush=True)


def measure_rolling_restart(cluster: Cluster) -> None:
    """Restart one node after the other, and count the writes that fail meanwhile."""
    writes = failed = 0
    with Client(cluster.client_endpoints) as client, ThreadPoolExecutor(1) as pool:
        with timed("rolling restart"):
            restart = pool.submit(cluster.restart, rolling=True)
            while not restart.done():
                writes += 1
                try:
                    client.set("single", VALUE)
                except RequestError:
                    failed += 1
                time.sleep(PAUSE_SECONDS)
            restart.result()
        print(f"failed writes: {failed:,} of {writes:,}")


def main() -> None:
    """Fill a cluster, and restart its nodes in three ways."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run restart",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--keys", type=int, default=3_000_000)
    parser.add_argument("--snapshot-wal", default="64MiB", help="storage.snapshot_wal")
    given = parser.parse_args()
    if given.keys < 1:
        parser.error("--keys must be at least 1")
    shape = f"cache: {{max_bytes: 4GiB}}\nstorage: {{snapshot_wal: {given.snapshot_wal}}}\n"
    with TemporaryCluster(shape=shape) as temporary:
        temporary.up()
        cluster = temporary.cluster
        prepare(cluster, given.keys)
        cluster.kill("all", wait=False)
        with timed("start of all nodes"):
            cluster.start()
        cluster.kill("one-follower")
        with timed("start of one node"):
            cluster.start()
        measure_rolling_restart(cluster)


if __name__ == "__main__":
    main()
