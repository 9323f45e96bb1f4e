"""A full disk on which even overwriting takes space, as on btrfs and ZFS: no node ends."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes import Node, Nodes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with Nodes(tmp_path) as nodes:
        yield nodes


class Disks:
    """What can be told to the disks of all nodes."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._triggers = {node.name: nodes.folder / f"disk-{node.name}" for node in nodes}

    def start(self, node: Node) -> None:
        """Start a node on its disk."""
        node.start(("-m", "tests.system.nodes.failing_disk", str(self._triggers[node.name])))

    def fill(self, *names: str) -> None:
        """Let disks be full."""
        for name in names:
            self._triggers[name].with_suffix(".full").touch()

    def free(self) -> None:
        """Let all disks have room again."""
        for trigger in self._triggers.values():
            trigger.with_suffix(".full").unlink(missing_ok=True)


def test_full_disks_refuse_writes_serve_reads_and_recover(nodes: Nodes) -> None:
    disks = Disks(nodes)
    for node in nodes:
        disks.start(node)
    nodes.wait_ready()
    for number in range(2):
        value = b"%d" % number
        nodes.done("n1", "set", key="key", value=value)
        disks.fill("n1", "n2", "n3")
        # The first may be on its way when the leader learns that its disk is full.
        wait_until(lambda: outcome(nodes) == "no_space", "writes are refused")
        assert nodes.done("n2", "get", key="key")["value"] == value
        disks.free()
        wait_until(lambda: outcome(nodes) == "done", "writes are taken again")

    assert all(node.is_running() for node in nodes)
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def outcome(nodes: Nodes) -> str:
    """Try a write; return ``done``, the error, or nothing if there is no answer."""
    reply = nodes.ask("n1", "set", key="tried", value=b"", timeout_ms=300)
    if reply is None:
        return ""
    return "done" if reply["ok"] else reply["error"]


def test_a_node_that_starts_on_a_full_disk_takes_part_when_there_is_room(nodes: Nodes) -> None:
    disks = Disks(nodes)
    for node in nodes:
        disks.start(node)
    nodes.wait_ready()
    node = nodes["n2"]
    node.kill()
    disks.fill("n2")
    disks.start(node)
    nodes.done("n1", "set", key="key", value=b"of the others")
    wait_until(lambda: "disk of n2 is full" in node.log_text() or None, "it says why it waits")

    disks.free()

    nodes.wait_ready()
    nodes.assert_equal_hashes()


def test_a_node_can_be_stopped_while_its_disk_is_full(nodes: Nodes) -> None:
    disks = Disks(nodes)
    for node in nodes:
        disks.start(node)
    nodes.wait_ready()
    nodes.done("n1", "set", key="key", value=b"kept")
    disks.fill("n1", "n2", "n3")
    wait_until(lambda: outcome(nodes) == "no_space", "writes are refused")

    for node in nodes:
        node.send(signal.SIGTERM)
    assert [node.exit_code() for node in nodes] == [0, 0, 0]

    disks.free()
    nodes.start()
    assert nodes.done("n3", "get", key="key")["value"] == b"kept"
