"""A cluster that has grown or shrunk keeps its size, whatever cluster.yaml says."""

from contextlib import ExitStack, closing

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import load, save
from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.lifecycle.volatile_data import reset_if_data_lost
from raftcache.storage.snapshot_export import read_export
from tests.support.simulated_nodes import elected, fill

pytestmark = pytest.mark.parametrize("size", [1, 2, 4, 5])


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory):
    cluster, leader, _ = elected()
    fill(cluster, leader, 1)
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    file = tmp_path_factory.mktemp("saved") / "snapshot"
    file.write_bytes(cluster.ask(leader, "snapshot_read", admin=True)["data"])
    return file


@pytest.fixture
def stopped_cluster(paths, snapshot, size):
    """Return a function that creates a cluster of ``size`` nodes, although its settings say 3."""

    def create(durability):
        with ExitStack() as reservations, closing(read_export(str(snapshot))) as seed:
            spec = Spec(nodes=3, base_port=None)
            state = new_cluster.new_cluster_state(paths, spec, size, reservations)
            new_cluster.create_from_snapshot(paths, state, spec, seed, snapshot)
        state.durability = durability
        save(paths, state)
        return state, Spec(nodes=3, base_port=None, durability=durability)

    return create


def test_a_copy_on_other_ports(paths, stopped_cluster, monkeypatch, size):
    before, spec = stopped_cluster("fsync")
    monkeypatch.setattr(new_cluster, "_user_of_ports", lambda *_: "/original")

    with ExitStack() as reservations:
        new_cluster.move_from_used_ports(paths, spec, lambda _: None, reservations)

    after = load(paths)
    assert after.cluster_id != before.cluster_id
    assert len(after.voters()) == len(list(paths.nodes.iterdir())) == size


def test_a_cluster_whose_data_in_memory_is_lost(paths, stopped_cluster, size):
    before, spec = stopped_cluster("memory")

    reset_if_data_lost(paths, spec, lambda _: None)

    after = load(paths)
    assert after.cluster_id != before.cluster_id
    assert len(after.voters()) == size
