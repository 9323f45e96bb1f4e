"""A snapshot is damaged only if its node can recover from an older one."""

from collections.abc import Callable
from random import Random

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.invariants.durable_log import DurableLog
from orchestrator.verification.simulation.nemesis.disk_faults import corrupt_snapshot
from orchestrator.verification.simulation.profile import Profile
from raftcache.raft.types import Entry, EntryKind, HardState, Index, Term
from raftcache.storage.recovery import Recovered, list_segments
from raftcache.storage.snapshot_catalog import SnapshotCatalog
from raftcache.storage.wal_format import decode_segment_header, segment_name
from raftcache.storage.wal_index import WalBatch
from tests.support.simulated_nodes import SNAPPY, fill

from .helpers import faults_on


def with_a_snapshot(profile: Profile = SNAPPY) -> tuple[SimulatedCluster, str]:
    """Return a cluster, and a follower that has taken a first snapshot of its own."""
    cluster = SimulatedCluster(1, profile).up()
    leader = cluster.elect()
    follower = next(name for name in cluster.names if name != leader)
    write_until(cluster, lambda: len(cluster.hosts[follower].snapshots()) == 1)
    return cluster, follower


def write_until(cluster: SimulatedCluster, condition: Callable[[], bool]) -> None:
    leader = cluster.elect()
    for _ in range(50):
        if condition():
            return
        fill(cluster, leader, 1)
        cluster.run_ms(20)
    raise AssertionError(cluster.explain("the condition is still false after 50 writes"))


def log_begins_behind(cluster: SimulatedCluster, name: str) -> Index:
    """Return the index of the last entry that is in no segment any more; 0 if all still are."""
    host = cluster.hosts[name]
    first = segment_name(list_segments(host.disk, host.directory)[0])
    path = f"{host.directory}/{first}"
    return decode_segment_header(host.disk.content(path), path).last_index


def send_snapshot(cluster: SimulatedCluster, name: str, *, written: bool) -> Index:
    """Send a node a snapshot; return its index before the restart of the log is synced."""
    cluster.kill(name)
    leader = cluster.elect()
    position = cluster.hosts[leader].newest_snapshot()
    write_until(cluster, lambda: cluster.hosts[leader].newest_snapshot() > position + 10)
    process = cluster.start(name)
    writer = process.writer
    if not written:
        cluster.run_until(lambda: cluster.published[name, "snapshot_receiving"] > 0)
        writer.paused = True

    def restarts() -> list[Index]:
        batches = writer._writing if written else [batch for batch, _ in writer._waiting]
        return [batch.base[0] for batch in batches if batch.base is not None]

    cluster.run_until(lambda: bool(restarts()))
    assert cluster.checks.durable[name].restarted == 0, "it is not synced"
    return restarts()[0]


def test_log_restart_in_the_page_cache_survives_a_kill() -> None:
    cluster, name = with_a_snapshot()
    restarted = send_snapshot(cluster, name, written=True)
    older, newest = cluster.hosts[name].snapshots()
    assert older < newest == restarted
    faults = faults_on(cluster, name)

    is_damaged = corrupt_snapshot(faults, Random(1))

    assert not is_damaged, "the log does not continue from the older one"
    assert faults.start(name)
    assert cluster.process(name).recovered.base[0] == restarted
    assert cluster.checks.durable[name].restarted == restarted


def test_unwritten_log_restart_falls_back_to_the_older_snapshot() -> None:
    cluster, name = with_a_snapshot()
    send_snapshot(cluster, name, written=False)
    older, _ = cluster.hosts[name].snapshots()
    faults = faults_on(cluster, name)

    assert corrupt_snapshot(faults, Random(1))

    assert faults.start(name)
    assert cluster.process(name).recovered.base[0] == older


@pytest.mark.parametrize("frees_too_much", [False, True])
def test_recovery_from_an_older_snapshot_requires_the_log_after_it(
    frees_too_much: bool,  # noqa: FBT001 - the case
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The simulator notices a node that has freed this part of its log."""
    retain = SnapshotCatalog.retain

    def too_much(catalog: SnapshotCatalog, kept: int) -> Index:
        retain(catalog, kept)
        return catalog.positions()[0][0]

    if frees_too_much:
        monkeypatch.setattr(SnapshotCatalog, "retain", too_much)
    cluster, name = with_a_snapshot()
    faults = faults_on(cluster, name)
    write_until(cluster, lambda: len(cluster.hosts[name].snapshots()) == 2)
    host = cluster.hosts[name]
    if frees_too_much:
        write_until(cluster, lambda: log_begins_behind(cluster, name) > host.snapshots()[-2])
    else:
        write_until(cluster, lambda: log_begins_behind(cluster, name) > 0)
    older = host.snapshots()[-2]

    assert corrupt_snapshot(faults, Random(1))

    if frees_too_much:
        with pytest.raises(AssertionError, match="can't continue from its older snapshot"):
            faults.start(name)
    else:
        assert faults.start(name)
        assert cluster.process(name).recovered.base[0] == older


@pytest.mark.parametrize(("term", "restarted"), [(4, 15), (3, 0)])
def test_snapshot_with_a_different_term_counts_as_a_log_restart(
    term: Term, restarted: Index
) -> None:
    durable = DurableLog(lambda: 15)
    log = [Entry(index, 3, EntryKind.NOOP, b"") for index in range(1, 18)]
    durable.add([WalBatch(HardState(3), log)])

    identity = SimulatedCluster(1).up().process("n1").recovered.identity
    durable.reset(Recovered(identity, HardState(4), base=(15, term)))

    assert durable.restarted == restarted
