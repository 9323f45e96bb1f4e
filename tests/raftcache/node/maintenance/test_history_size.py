"""The setting ``limits.history`` of the leader gives the history its size on all nodes."""

from typing import Any

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.node.maintenance.history_size import history_size_of
from raftcache.settings import Limits
from raftcache.store.model.commands import COMMAND_VERSION
from tests.support.simulated_nodes import configure, fill, left_behind, ready, sizes, versions

MIB = 2**20


def oldest(cluster: SimulatedCluster) -> set[int]:
    cluster.run_until(cluster.is_settled)
    return {process.server.store.feed.oldest for process in cluster.running}


@pytest.mark.parametrize(
    ("history", "value", "expected"),
    [
        (8, 1, (10_000, 8)),
        (4, 1, (10_000, 4)),
        (1, 1, (10_000, 3)),
        (8, 32, (10_000, 96)),
        (16, 1, (20_000, 16)),
        (1024, 1, (100_000, 1024)),
    ],
)
def test_size_follows_from_the_settings(history: int, value: int, expected: Any) -> None:
    limits = Limits(history_bytes=history * MIB, value_bytes=value * MIB)

    assert history_size_of(limits) == (expected[0], expected[1] * MIB)


def test_all_nodes_use_the_setting_of_the_leader() -> None:
    cluster, leader, others = ready()
    configure(cluster, others[0], history_bytes=64 * MIB)
    fill(cluster, leader, 30)
    assert (sizes(cluster), oldest(cluster)) == ({None}, {1})

    configure(cluster, leader, history_bytes=5 * 105, value_bytes=100)
    cluster.run_until(lambda: sizes(cluster) == {(10_000, 525)})

    assert oldest(cluster) == {26}
    assert cluster.ask(others[0], "range", prefix=b"", at_rev=25)["ok"]
    assert cluster.ask(others[0], "range", prefix=b"", at_rev=24)["error"] == "compacted"


@pytest.mark.slow
def test_a_snapshot_has_the_size() -> None:
    cluster, leader, _, behind = left_behind()
    cluster.start(behind)
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    cluster.kill(behind)
    configure(cluster, leader, history_bytes=5 * 105, value_bytes=100)
    fill(cluster, leader, 60)

    cluster.start(behind)

    assert len(oldest(cluster)) == 1
    assert sizes(cluster) == {(10_000, 525)}
