"""Measures how long a full cache is unavailable after all its nodes have crashed.

    benchmarks/run scale crash [--cache 1536MiB] [--values 100,10000]

Three nodes with the shipped settings are filled with expiring keys until they evict. Each size of
--values gets new nodes. A client then overwrites up to 100,000 small keys in batches, and adds one
new key for each hundred, so that evictions continue. Small writes take longest to replay for their
size in the log.

When a node completes a snapshot, all nodes are killed, and that snapshot is deleted. So this node
has its longest log, and the other nodes have nearly as much. The result is the time from the start
until all nodes are ready. It is compared with a start from fresh snapshots.
"""

import argparse
import itertools
import sys
from collections.abc import Iterator
from typing import Final

import yaml

from benchmarks.options import positive_int
from benchmarks.peers.cluster import running_cluster
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.example import example
from orchestrator.units import parse_size_bytes
from raftcache.client import Client, Set
from raftcache.settings import MIB

from .large_cluster import BATCH, VALUE, WAIT_SECONDS_MAX, take_snapshots
from .replay import delete_snapshot, run_until_snapshot, time_start
from .replay_loads import SET_KEYS, Steps

SHIPPED: Final = yaml.safe_load(example())
TTL_SECONDS: Final = 86_400
HEADER: Final = """\
| value | keys | snapshot | writes in the log | start after the crash | from fresh snapshots |
| ---: | ---: | ---: | ---: | ---: | ---: |"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "--cache",
        type=parse_size_bytes,
        default=SHIPPED["cache"]["max_bytes"],
        help="cache.max_bytes (default: %(default)s)",
    )
    parser.add_argument(
        "--values",
        type=lambda text: [positive_int(size) for size in text.split(",")],
        default="100,10000",
        help="the bytes of the values that fill the cache (default: %(default)s)",
    )


def main(given: argparse.Namespace) -> None:
    """Measure each size of values, and print its row."""
    settings = {name: SHIPPED[name] for name in ("raft", "storage", "limits", "cache")}
    settings["cache"] = settings["cache"] | {"max_bytes": f"{given.cache}B"}
    print(HEADER)
    for value_bytes in given.values:
        print(f"filling the cache with values of {value_bytes:,} bytes", file=sys.stderr)
        with running_cluster(shape=yaml.safe_dump(settings)) as site:
            print(measure(site.cluster, bytes(value_bytes)), flush=True)


def measure(cluster: Cluster, value: bytes) -> str:
    """Fill the cache, start the nodes after a crash and from fresh snapshots; return the row."""
    names = [node.name for node in cluster.state.nodes]
    new_keys = (Set(f"key:{number:09d}", value, ttl=TTL_SECONDS) for number in itertools.count())
    with Client(cluster.client_endpoints, timeout=WAIT_SECONDS_MAX) as client:
        keys = fill(client, new_keys, min(BATCH, max(1, MIB // len(value))))
        print("writing until the next snapshot", file=sys.stderr)
        take_snapshots(cluster, names)
        steps = overwrite(client, new_keys, min(keys // 2, SET_KEYS))
        name, index, writes = run_until_snapshot(cluster, steps, names)
    cluster.kill("all")
    size_mb = delete_snapshot(cluster, name, index) / 1e6
    after_crash = time_start(cluster)

    for _ in range(2):  # The first request may get a snapshot that began before the last write.
        take_snapshots(cluster, names)
    cluster.kill("all")
    fresh = time_start(cluster)
    sizes = f"{len(value):,} B | {keys:,} | {size_mb:,.0f} MB | {writes:,}"
    return f"| {sizes} | {after_crash:.0f} s | {fresh:.0f} s |"


def fill(client: Client[bytes], new_keys: Iterator[Set], batch_size: int) -> int:
    """Write new keys until the cache evicts; return their number."""
    count = 0
    while not client.status()["recent_evictions"]:
        client.batch(list(itertools.islice(new_keys, batch_size)))
        count += batch_size
    return count


def overwrite(client: Client[bytes], new_keys: Iterator[Set], count: int) -> Steps:
    """Overwrite ``count`` small keys again and again, and add a few new keys."""
    small = itertools.cycle([Set(f"hot:{one}", VALUE, ttl=TTL_SECONDS) for one in range(count)])
    added = BATCH // 100
    while True:
        client.batch([*itertools.islice(small, BATCH - added), *itertools.islice(new_keys, added)])
        yield BATCH
