"""Data that a cluster holds during a measurement, and that the load never touches."""

import os
import time
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.commands.scale.large_cluster import (
    BATCH,
    TIMEOUT_SECONDS,
    WAIT_SECONDS_MAX,
    take_snapshots,
)
from orchestrator.hosting.cluster import Cluster
from raftcache.client import Client, Set

from .system import RaftCache
from .usage import written_bytes

VALUE_BYTES_MAX: Final = 1024 * 1024
"""The default of ``limits.value``."""
SETTINGS: Final = "cache: {max_bytes: 1024GiB}\nraft: {election_timeout: 1s-2s}\n"
"""All data must fit, and filling one cluster must not cause an election in another cluster."""
QUIET_BYTES_PER_SECOND: Final = 100_000


class RestingData(NamedTuple):
    """A number of keys, and the size of each value."""

    keys: int
    value_bytes: int

    def fill(self, system: RaftCache) -> None:
        """Write the keys. All nodes then take a snapshot, so that all versions begin alike."""
        step = min(BATCH, VALUE_BYTES_MAX // self.value_bytes)
        value = os.urandom(self.value_bytes)
        with Client(system.leader, timeout=TIMEOUT_SECONDS, key="") as client:
            for first in range(0, self.keys, step):
                numbers = range(first, min(first + step, self.keys))
                client.batch([Set(b"resting:%09d" % number, value) for number in numbers])
        cluster = Cluster.at(Path(system.cluster_file))
        view = cluster.wait("ready", seconds=WAIT_SECONDS_MAX)
        take_snapshots(cluster, [node.name for node in view.nodes])


def finish_snapshots(system: RaftCache, quiet_seconds: float) -> int:
    """Wait until the nodes write next to nothing for a while; return the bytes until then."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    first = latest = written_bytes(system.pids)
    while time.monotonic() < deadline:
        time.sleep(quiet_seconds)
        previous, latest = latest, written_bytes(system.pids)
        if latest - previous < QUIET_BYTES_PER_SECOND * quiet_seconds:
            return previous - first
    raise SystemExit(
        f"{system.name}: the nodes still write {WAIT_SECONDS_MAX:.0f} s after the load"
    )
