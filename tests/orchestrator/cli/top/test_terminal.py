"""`top` on a real terminal, with a real cluster."""

import contextlib
import fcntl
import os
import pty
import struct
import subprocess
import sys
import termios

import pytest

from orchestrator.cli.commands.top.terminal import Monitor
from orchestrator.hosting.cluster import Cluster
from orchestrator.testing import RaftCluster
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes


def test_keys_show_the_help_kill_the_selected_node_and_quit(raft_cluster: RaftCluster) -> None:
    terminal, inside = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 120, 0, 0))
    os.set_blocking(terminal, False)
    leader = raft_cluster.leader
    command = ["-m", "orchestrator.cli", "top", "--file", str(raft_cluster.folder / "cluster.yaml")]
    size = {"COLUMNS": "120", "LINES": "40"}  # Workers of pytest inherit others, which curses uses.
    process = subprocess.Popen(
        [sys.executable, *command],
        stdin=inside,
        stdout=inside,
        stderr=inside,
        env={**os.environ, "TERM": "xterm", "PYTHONPATH": str(ROOT), **size},
    )
    shown = bytearray()

    def shows(text: str) -> bool:
        with contextlib.suppress(BlockingIOError):
            shown.extend(os.read(terminal, 65536))
        return text.encode() in shown

    wait_until(lambda: shows("make leader"), "the screen is there")
    os.write(terminal, b"?")
    wait_until(lambda: shows("SIGKILL"), "the help is there")
    os.write(terminal, b"kk")  # The first key only closes the help.
    wait_until(lambda: shows("done"), "the leader is killed")  # Only changes are drawn.
    assert raft_cluster.status().node(leader).state == "killed"
    os.write(terminal, b"q")

    wait_until(lambda: shows("") and process.poll() is not None, "it has ended")
    assert process.returncode == 0
    os.close(terminal)
    os.close(inside)


def test_the_message_of_a_key_ends_with_the_next_change(raft_cluster: RaftCluster) -> None:
    with contextlib.closing(Monitor(Cluster.at(raft_cluster.folder / "cluster.yaml"))) as monitor:

        def message() -> str:
            monitor.refresh()
            return monitor.screen.message

        monitor.press("r")
        wait_until(lambda: monitor.screen.message.startswith("resume n") and "..." not in message())
        assert message()

        raft_cluster.pause(monitor.screen.chosen)

        wait_until(lambda: not message(), "the message is gone")


def test_queues_and_locks_of_the_cluster_are_shown(raft_cluster: RaftCluster) -> None:
    client = raft_cluster.client()
    client.queue("mail").put(b"job")
    cluster = Cluster.at(raft_cluster.folder / "cluster.yaml")

    with client.lock("report"), contextlib.closing(Monitor(cluster)) as monitor:

        def names() -> set[str]:
            monitor.refresh()
            return {part.text[:10].strip() for part in monitor.screen.lines(79, 40)}

        assert wait_until(lambda: {"mail", "report"} <= names())
