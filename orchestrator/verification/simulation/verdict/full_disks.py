"""Checks that nodes recover from a full disk by themselves.

Under heavy writes, other files take all free space of a disk, for good. That happens when the node
has an older snapshot to give up, and uses enough space for its newest log and two snapshots.
"""

from functools import partial

from raftcache.sizing import Sizing

from ..cluster import SimulatedCluster
from ..workload.clients import WRITTEN, Workload
from ..world.host import SimulatedHost
from ..world.io_threads import SimulatedWriter
from ..world.process import Process
from .liveness import SETTLE_MS

FILLED = "disks filled for good"
"""The name of a counter."""
WITHIN_MS = 40_000
STEP_MS = 10


def check_full_disks(cluster: SimulatedCluster, workload: Workload) -> None:
    """Fill the disks of a healthy cluster; it must then store more than one of them can hold.

    Raises:
        AssertionError: the cluster stored too little.
    """
    sizing = cluster.profile.sizing()
    counts = cluster.record.counts
    workload.running = True
    workload.start_heavy_writers(f"{cluster.seed}/full")
    left = [cluster.hosts[name] for name in cluster.names]
    written = counts[WRITTEN]
    end_ms = cluster.scheduler.now_ms + WITHIN_MS
    for process in cluster.running:
        if isinstance(process.storage, SimulatedWriter):
            process.storage.wal.wait_for_room = partial(_wait_for_room, cluster, process, end_ms)
    while counts[WRITTEN] < written + sizing.disk_bytes:
        assert cluster.scheduler.now_ms < end_ms, "nodes with full disks recover by themselves"
        for host in list(left):
            if _can_free_enough(host, sizing):
                cluster.note(f"{host.member.node_id}: its disk is full for good")
                host.disk.capacity_bytes = host.disk.used_bytes
                left.remove(host)
                counts[FILLED] += 1
                written = counts[WRITTEN]
        cluster.run_ms(STEP_MS)
    workload.stop()
    cluster.elect(within_ms=SETTLE_MS)
    assert len(cluster.running) == len(cluster.names), "a full disk ends no process"
    for name in cluster.names:
        cluster.hosts[name].restore_capacity()


def _wait_for_room(cluster: SimulatedCluster, process: Process, end_ms: int) -> bool:
    """Block a write of the log as its real thread does, while everything else continues."""
    writer = process.writer
    had_room, writer.has_room = writer.has_room, False
    process.on_disk()
    cluster.run_ms(STEP_MS)
    writer.has_room = had_room
    return cluster.scheduler.now_ms < end_ms


def _can_free_enough(host: SimulatedHost, sizing: Sizing) -> bool:
    assert host.process is not None, "all nodes were started"
    log_bytes = host.process.server.snapshots.snapshots.bytes_since_newest
    has_older = min(len(host.snapshots()), sizing.snapshots_kept) > 1
    return has_older and host.disk.used_bytes >= sizing.least_disk_bytes + log_bytes
