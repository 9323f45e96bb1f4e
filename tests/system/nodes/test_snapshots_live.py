"""Snapshots between real processes, with sockets, threads and signals."""

import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftcache.storage.unloaded_entries import LOADED_BYTES
from tests.support.nodes import Nodes, write_settings
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

VALUE = b"x" * 100_000


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """Three nodes that take a snapshot every megabyte."""
    with Nodes(tmp_path) as nodes:
        for node in nodes:
            storage = {**node.values["storage"], "snapshot_wal_bytes": 1_000_000}
            write_settings(node, storage=storage)
        nodes.start()
        yield nodes


def fill(nodes: Nodes, name: str, count: int) -> None:
    """Write twenty large values over and over, through one node."""
    for number in range(count):
        nodes.done(name, "set", key=f"key-{number % 20}", value=VALUE)


def fill_until(
    nodes: Nodes, leader: str, condition: Callable[[Nodes, str], bool], name: str, what: str
) -> None:
    """Write until ``condition`` is true of a node. That depends on how fast snapshots are."""

    def is_met() -> bool:
        if condition(nodes, name):
            return True
        fill(nodes, leader, 20)
        return False

    wait_until(is_met, what)


def snapshot_index(nodes: Nodes, name: str) -> int:
    status = nodes.status(name)
    return int(status["snapshot_index"]) if status else 0


def snapshots_of(nodes: Nodes, name: str) -> list[Path]:
    """Return a node's snapshots, oldest first."""
    return sorted(nodes[name].directory.glob("snapshot-0*"))


def needs_its_snapshots(nodes: Nodes, name: str) -> bool:
    """Return whether a node has two snapshots, and has deleted the beginning of its log."""
    is_freed = not (nodes[name].directory / "wal-00000001.seg").exists()
    return is_freed and len(snapshots_of(nodes, name)) >= 2


def is_compacted(nodes: Nodes, name: str) -> bool:
    """Return whether the beginning of the log is gone, in memory and on disk."""
    status = nodes.status(name)
    if status is None or not status["snapshot_index"]:
        return False
    in_memory = status["last_index"] - status["sizes"]["log_entries"]
    return in_memory > 100 and not (nodes[name].directory / "wal-00000001.seg").exists()


def test_nodes_apply_and_send_a_long_log_that_they_have_left_on_disk(tmp_path: Path) -> None:
    count = 3 * LOADED_BYTES // 2 // len(VALUE)
    with Nodes(tmp_path) as nodes:
        nodes.start()
        leader = nodes.wait_ready()
        other, behind = nodes.followers()
        nodes[behind].kill()
        for number in range(count):
            nodes.done(leader, "set", key=f"key-{number}", value=VALUE)
        nodes[leader].kill()
        nodes[other].kill()

        nodes[leader].start()
        sizes = wait_until(lambda: nodes.status(leader), "the start")["sizes"]
        assert sizes["log_entries"] > count
        assert sizes["log_bytes"] < count * len(VALUE) * 3 // 4
        nodes[behind].start()
        nodes[other].start()

        nodes.wait_ready()
        nodes.assert_equal_hashes()
        assert nodes.done(behind, "get", key="key-0")["value"] == VALUE


def test_a_lagging_node_gets_a_snapshot_after_an_interrupted_transfer(nodes: Nodes) -> None:
    leader = nodes.wait_ready()
    away = nodes.followers()[0]
    nodes[away].kill()
    fill_until(nodes, leader, is_compacted, leader, "the log is compacted")
    nodes[away].start()
    wait_until(lambda: "snapshot_receiving" in nodes[away].log_text(), "a transfer has begun")

    for name in (away, leader):
        nodes[name].send(signal.SIGTERM)
        assert nodes[name].exit_code() == 0
    nodes.start()

    assert snapshot_index(nodes, away) > 0
    assert [path for node in nodes for path in node.directory.glob("incoming-*")] == []
    nodes.assert_equal_hashes()
    leader = nodes.leader()
    nodes[leader].kill()
    reply = nodes.done(nodes.leader(but=leader), "range", prefix="key-", keys_only=True)
    assert len(reply["items"]) == 20
    nodes.assert_no_defects()


def test_damaged_snapshots_are_set_aside_and_replaced(nodes: Nodes) -> None:
    """A node falls back to its older snapshot. If all are damaged, it asks the leader for one."""
    leader = nodes.wait_ready()
    names = nodes.followers()
    for name in names:
        fill_until(nodes, leader, needs_its_snapshots, name, "two snapshots replace the log")

    for name, damaged in zip(names, (slice(-1, None), slice(None)), strict=True):
        nodes[name].kill()
        paths = snapshots_of(nodes, name)[damaged]
        for path in paths:
            data = bytearray(path.read_bytes())
            data[len(data) // 2] ^= 1
            path.write_bytes(data)

        nodes[name].start()
        nodes.wait_ready()

        assert all(path.with_name(f"damaged-{path.name}").exists() for path in paths)
        assert snapshot_index(nodes, name) > 0
    assert "this node asks the leader for a snapshot" in nodes[names[1]].log_text()
    assert "snapshot_installed" in nodes[names[1]].log_text()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()
