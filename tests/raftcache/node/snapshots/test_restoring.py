"""A follower refuses local reads while it restores a snapshot."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.snapshots import install, take
from tests.support.simulated_nodes import SNAPPY, commit_index, elected, fill, lose


@pytest.fixture
def restoring() -> Iterator[tuple[SimulatedCluster, str, str]]:
    """A cluster, its leader, and a follower that is restoring a snapshot."""
    cluster, leader, (_, behind) = elected(profile=SNAPPY)
    fill(cluster, leader, 3)
    cluster.run_until(cluster.is_settled)
    lose(cluster, lambda source, target, _: behind in (source, target))
    fill(cluster, leader, 40)
    cluster.heal()
    cluster.run_until(lambda: is_restoring(cluster, behind))
    yield cluster, leader, behind
    cluster.run_until(lambda: cluster.published[behind, "snapshot_installed"] == 1)
    cluster.run_until(cluster.is_settled)
    assert len(set(cluster.digests().values())) == 1


@pytest.fixture
def still_restoring(restoring) -> Iterator[tuple[SimulatedCluster, str, str]]:
    """Like ``restoring``, but the restore makes no progress until the test has ended."""
    with paused_restore():
        yield restoring


@contextmanager
def paused_restore() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(install._Restoring, "step", lambda *_: None)
        patch.setattr(install._Restoring, "has_slices", False)
        yield


def is_restoring(cluster: SimulatedCluster, name: str) -> bool:
    keeper = cluster.process(name).server.snapshots
    return keeper is not None and keeper.is_restoring


def test_old_state_is_freed_before_a_snapshot_is_restored(
    restoring: tuple[SimulatedCluster, str, str],
) -> None:
    """Holding both states would double the memory."""
    cluster, _, behind = restoring
    server = cluster.process(behind).server

    assert server.store.key_count == 0
    cluster.run_until(lambda: not is_restoring(cluster, behind))

    assert server.store.key_count == 10


def test_entries_after_a_snapshot_are_applied_only_when_it_is_restored(
    restoring: tuple[SimulatedCluster, str, str],
) -> None:
    """Figure 13, rule 8."""
    cluster, leader, behind = restoring
    store = cluster.process(behind).server.store

    with paused_restore():
        cluster.ask(leader, "set", key=b"later", value=b"")
        written = commit_index(cluster, leader)
        cluster.run_until(lambda: commit_index(cluster, behind) >= written)

        assert (store.key_count, store.last_applied) == (0, 0)

    cluster.run_until(cluster.is_settled)
    assert cluster.ask(behind, "get", key=b"later", read="local")["found"] is True


def test_entries_after_an_installed_snapshot_survive_a_loss_of_power(
    restoring: tuple[SimulatedCluster, str, str],
) -> None:
    """Figure 13, rule 7: the log on disk is discarded, too, or it would have a gap."""
    cluster, leader, behind = restoring
    cluster.ask(leader, "set", key=b"later", value=b"")
    cluster.run_until(cluster.is_settled)
    state = cluster.process(leader).server.raft.state
    written = state.commit_index
    cluster.run_until(lambda: all(one.match_index >= written for one in state.progress.values()))

    cluster.kill(behind, power=True)
    log = cluster.start(behind).server.raft.state.log

    assert log.base_index < written <= log.last_index


def test_local_read_is_refused_during_a_snapshot_restore(
    still_restoring: tuple[SimulatedCluster, str, str],
) -> None:
    cluster, leader, behind = still_restoring
    server = cluster.process(behind).server
    call = cluster.request(behind, "get", key=b"key-1", read="local")
    cluster.run_until(lambda: call.done)

    assert is_restoring(cluster, behind)
    assert call.reply["error"] == "overloaded"
    assert call.reply["applied"] == "no"
    assert "is installing a snapshot" in call.reply["message"]
    assert server.store.key_count == 0
    assert cluster.ask(leader, "get", key=b"key-1")["found"] is True


def test_reported_revision_does_not_decrease_during_a_snapshot_restore(
    still_restoring: tuple[SimulatedCluster, str, str],
) -> None:
    cluster, _, behind = still_restoring

    told = cluster.ask(behind, "status")

    assert is_restoring(cluster, behind)
    assert (told["store_rev"], told["applied"], told["caught_up"]) == (3, 0, False)


@pytest.mark.parametrize("fields", [{}, {"at": 0}])
def test_hash_is_refused_during_a_snapshot_restore(
    still_restoring: tuple[SimulatedCluster, str, str], fields: dict[str, int]
) -> None:
    cluster, _, behind = still_restoring

    told = cluster.ask(behind, "hash", **fields)

    assert is_restoring(cluster, behind)
    assert (told["error"], told["applied"]) == ("overloaded", "no")


@pytest.mark.slow
def test_slices_are_restored_together_only_when_the_old_state_is_freed(monkeypatch) -> None:
    monkeypatch.setattr(take, "KEYS_FREED_PER_TURN", 1)
    small_slices = replace(SNAPPY, chunk_bytes=4_096, pace_bytes=SNAPPY.slice_bytes)
    cluster, leader, (_, behind) = elected(profile=small_slices)
    for number in range(30):
        cluster.ask(leader, "set", key=b"old-%d" % number, value=b"")
    cluster.run_until(cluster.is_settled)
    lose(cluster, lambda source, target, _: behind in (source, target))
    fill(cluster, leader, 40, size=3_000)
    cluster.run_ms(1_000)
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]  # An earlier snapshot is too small.
    snapshots, step = cluster.process(behind).server.snapshots.snapshots, install._Restoring.step
    fed = {True: [], False: []}

    def measured(restoring, *arguments):
        before = restoring.fed_bytes
        store = step(restoring, *arguments)
        fed[snapshots.is_freeing].append(restoring.fed_bytes - before)
        return store

    monkeypatch.setattr(install._Restoring, "step", measured)
    cluster.heal()
    cluster.run_until(lambda: cluster.published[behind, "snapshot_installed"] == 1)

    assert 0 < max(fed[True]) <= SNAPPY.slice_bytes < max(fed[False]) < 4_096 + SNAPPY.slice_bytes
