"""Checks that a cluster replaces its leader while all its disks or all its links stay slow.

An election then takes longer than the configured timeout, so it succeeds only with the backoff.
This check follows the others, whose time limits assume fast disks and links.
"""

import msgspec

from ..cluster import SimulatedCluster
from ..nemesis.injector import FaultInjector
from ..profile import CALM
from ..world.io_threads import SimulatedWriter
from .liveness import any_ok, check_ready

WITHIN_MS = 90_000
"""The time limit for a leader and a write.

Links with a delay of a second are the slowest case. The timeouts grow and a write is committed in
about 20 s. Each split vote adds up to 7 s, and the limit allows for ten in a row.
"""
WRITE_MS = 10_000
"""The timeout of one write. It may wait for earlier syncs, or for the repair of a log."""
VOTERS_MIN = 3
"""Fewer voters have no majority without their leader."""


def check_slow_election(faults: FaultInjector) -> None:
    """Slow the cluster down, and expect a write both before and after the loss of its leader.

    Raises:
        AssertionError: there was no write in time, or the cluster is not ready afterwards.
    """
    cluster = faults.cluster
    _slow_down(cluster)
    leader = _expect_write(cluster)
    if len(cluster.checks.configuration.voters) >= VOTERS_MIN:
        cluster.random.choice((cluster.kill, cluster.pause))(leader)
        cluster.record.faults["slow election"] += 1
        _expect_write(cluster)
    faults.stop()
    check_ready(cluster)


def _slow_down(cluster: SimulatedCluster) -> None:
    disk_us, link_us = cluster.profile.steady_disk_us, cluster.profile.steady_link_us
    cluster.note(f"every sync is delayed by {disk_us} us, and every message by {link_us} us")
    cluster.network.profile = slow = msgspec.structs.replace(
        CALM,
        disk_us=tuple(usual + disk_us for usual in CALM.disk_us),
        delay_us=tuple(usual + link_us for usual in CALM.delay_us),
    )
    for process in cluster.running:
        if isinstance(process.storage, SimulatedWriter):
            process.storage.profile = slow


def _expect_write(cluster: SimulatedCluster) -> str:
    """Send a write to each leader in turn until one succeeds; return the name of that leader."""
    end_ms = cluster.scheduler.now_ms + WITHIN_MS
    call = None
    while call is None or not any_ok([call]):
        in_time = cluster.scheduler.now_ms < end_ms
        assert in_time, f"a slow majority has a leader and commits a write within {WITHIN_MS} ms"
        leader = cluster.leader()
        if leader and not cluster.process(leader).paused and (call is None or call.done):
            call = cluster.request(leader, "set", key="progress", value="slow", timeout_ms=WRITE_MS)
        cluster.run_ms(cluster.profile.tick_ms)
    return call.node
