"""A disk that fails, or is so full that even overwriting fails, as on btrfs and ZFS."""

import signal

import pytest

from tests.support.nodes import Nodes
from tests.support.waiting import wait_until

from .recording import Load

pytestmark = pytest.mark.processes


def start(node):
    node.start(("-m", "tests.system.nodes.failing_disk", str(node.settings.with_suffix(""))))


def set_full(nodes, *, is_full):
    for node in nodes:
        trigger = node.settings.with_suffix(".full")
        trigger.touch() if is_full else trigger.unlink(missing_ok=True)


def outcome_of_a_write(nodes):
    reply = nodes.ask("n1", "set", key="tried", value=b"", timeout_ms=300)
    return reply and reply.get("error", "ok")


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("disks")) as nodes:
        yield nodes


@pytest.fixture
def nodes(shared):
    for node in shared:
        if not node.is_running():
            start(node)
    shared.wait_ready()
    yield shared
    set_full(shared, is_full=False)


def test_full_disks_refuse_writes_serve_reads_and_recover(nodes):
    for value in (b"first", b"second"):
        nodes.done("n1", "set", key="key", value=value)
        set_full(nodes, is_full=True)
        # The first write may be under way when the leader learns that its disk is full.
        wait_until(lambda: outcome_of_a_write(nodes) == "no_space", "writes are refused")
        assert nodes.done("n2", "get", key="key")["value"] == value
        set_full(nodes, is_full=False)
        wait_until(lambda: outcome_of_a_write(nodes) == "ok", "writes are accepted again")

    assert all(node.is_running() for node in nodes)
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def test_nodes_stop_on_a_full_disk_and_start_when_there_is_space(nodes):
    nodes.done("n1", "set", key="key", value=b"kept")
    set_full(nodes, is_full=True)
    wait_until(lambda: outcome_of_a_write(nodes) == "no_space", "writes are refused")

    for node in nodes:
        node.send(signal.SIGTERM)
    assert [node.exit_code() for node in nodes] == [0, 0, 0]
    for node in nodes:
        start(node)
    waiting = "disk of n2 is full: it starts when there is space"
    wait_until(lambda: waiting in nodes["n2"].log_text(), "it says why it waits")
    set_full(nodes, is_full=False)

    nodes.wait_ready()
    assert nodes.done("n3", "get", key="key")["value"] == b"kept"
    nodes.assert_equal_hashes()


def test_a_failed_fsync_ends_the_leader_with_74_and_loses_nothing(nodes):
    """After a failed fsync, the content of the file is unknown, so it must not be retried."""
    with Load(nodes.endpoints, "disk") as load:
        load.wait_for_success()
        leader = nodes[nodes.leader()]

        leader.settings.with_suffix("").touch()

        assert leader.exit_code() == 74
        load.wait_for_success()
    last_line = leader.log_text().splitlines()[-1]
    assert "Input/output error" in last_line
    assert str(leader.directory) in last_line
    leader.settings.with_suffix("").unlink()
    start(leader)
    nodes.wait_ready()
    load.verify()
    nodes.assert_equal_hashes()
