"""Nodes under supervisord, when they or supervisord are killed."""

import signal
from collections.abc import Iterator

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.processes.process import processes_of_run, wait_gone
from orchestrator.hosting.supervision.supervisor import Supervisor
from raftcache.client import Client
from raftcache.common.system.process_state import Process, identify, send
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    file = tmp_path_factory.mktemp("supervised") / "cluster.yaml"
    file.write_text("cluster: supervised\nbase_port: auto\nlimits:\n  clients: 500\n")
    cluster = Cluster.at(file)
    cluster.up()
    try:
        yield cluster
    finally:
        ended = cluster.down()
        assert not ended.leftovers.found, ended.leftovers.found


def test_a_killed_supervisord_takes_its_nodes_along_and_up_brings_all_back(
    cluster: Cluster,
) -> None:
    """A node that outlived supervisord would keep its ports and its directory locked."""
    with Client(cluster.client_endpoints) as client:
        client.set("greeting", "hello")
    run_id = cluster.state.run_id
    supervisord = Supervisor(cluster.paths).process()
    assert supervisord is not None
    processes = processes_of_run(run_id)
    assert len(processes) == 4, "supervisord and three nodes"

    send(supervisord, signal.SIGKILL)

    assert wait_gone(processes, BOUND_S) == []
    assert processes_of_run(run_id) == []
    brought = cluster.up()
    assert brought.view.ready
    assert sorted(brought.started) == ["n1", "n2", "n3"]
    with Client(cluster.client_endpoints) as client:
        assert client.get("greeting") == b"hello"


def test_externally_killed_node_is_restarted(cluster: Cluster) -> None:
    view = cluster.status()
    assert view.leader is not None
    pid = view.node(view.leader).pid
    assert pid is not None
    victim = identify(pid)
    assert victim is not None

    send(victim, signal.SIGKILL)

    assert wait_gone([victim], BOUND_S) == []
    again = cluster.wait("ready", seconds=BOUND_S)
    assert all(node.pid for node in again.nodes)
    assert again.node(view.leader).pid != pid


def test_a_second_up_changes_nothing(cluster: Cluster) -> None:
    before = _processes(cluster)

    brought = cluster.up()

    assert brought.started == []
    assert brought.view.ready
    assert _processes(cluster) == before


def _processes(cluster: Cluster) -> list[Process]:
    return processes_of_run(cluster.state.run_id)
