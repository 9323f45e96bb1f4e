"""The exit codes of node processes that are stopped, or can't start."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes import Nodes, write_settings
from tests.support.waiting import wait_until

from .recording import Load

pytestmark = pytest.mark.processes

EXIT_REFUSED = 78


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with Nodes(tmp_path_factory.mktemp("exits")) as nodes:
        yield nodes


@pytest.fixture
def running(shared: Nodes) -> Nodes:
    shared.start()
    return shared


def test_a_leader_that_is_asked_to_stop_hands_over_and_exits_0(running: Nodes) -> None:
    with Load(running.endpoints, "handover") as load:
        # On a busy host another election may come first, or after it.
        wait_until(lambda: _stops_and_hands_over(running, load), "a leader that hands over")
    load.verify()
    running.assert_equal_hashes()


def _stops_and_hands_over(nodes: Nodes, load: Load) -> bool:
    """Restart the leader; return whether it transferred the leadership before it stopped."""
    leader = nodes.wait_ready()
    load.wait_for_success()

    nodes[leader].send(signal.SIGTERM)
    assert nodes[leader].exit_code() == 0

    load.wait_for_success()
    status = nodes.status(nodes.leader(but=leader))
    nodes[leader].start()
    nodes.wait_ready()
    return status is not None and status["election"]["reason"] == f"transfer from {leader}"


def test_a_second_process_on_the_same_directory_names_the_first_and_exits_78(
    running: Nodes, tmp_path: Path
) -> None:
    running.wait_ready()
    node = running["n1"]
    second = node.copy(tmp_path / "second.json")
    write_settings(
        second,
        client_endpoint="tcp://127.0.0.1:*",
        peer_endpoint="tcp://127.0.0.1:*",
        events_endpoint="tcp://127.0.0.1:*",
        admin_endpoint=f"ipc://{tmp_path}/second.admin",
    )

    second.start()

    assert second.exit_code() == EXIT_REFUSED
    assert f"process {node.pid}" in second.log_text()
    assert str(node.directory) in second.log_text()
    assert running.status("n1") is not None


def test_a_port_in_use_is_named_and_exits_78(running: Nodes, nodes: Nodes) -> None:
    taken = running["n1"].client_endpoint
    write_settings(nodes["n1"], client_endpoint=taken)

    nodes["n1"].start()

    assert nodes["n1"].exit_code() == EXIT_REFUSED
    assert taken in nodes["n1"].log_text()
    assert "Traceback" not in nodes["n1"].log_text()


def test_durability_os_survives_the_end_of_every_process(tmp_path: Path) -> None:
    with Nodes(tmp_path, durability="os") as nodes:
        nodes.start()
        with Load(nodes.endpoints, "os") as load:
            load.wait_for_success()
            nodes.kill()
            nodes.start()
        load.verify()
        nodes.assert_equal_hashes()


def test_all_nodes_asked_to_stop_at_once_exit_0_and_answer_all(running: Nodes) -> None:
    """The last node stops although it can't transfer the leadership."""
    nodes = running
    with Load(nodes.endpoints, "end") as load:
        load.wait_for_success()

        for node in nodes:
            node.send(signal.SIGTERM)

        assert [node.exit_code() for node in nodes] == [0, 0, 0]
        nodes.start()
    load.verify()
    nodes.assert_equal_hashes()
