"""A real supervisord with our configuration, and small programs in place of nodes."""

import os
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.config.spec import GATEWAY
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.processes.process import wait_gone
from orchestrator.hosting.supervision import supervisor
from orchestrator.hosting.supervision.supervisor import LOG_BACKUPS, Supervisor
from raftcache.common.system.process_state import Process, identify, send
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

LOG_BYTES = 20_000
LINE = "one of very many lines\n"
PROGRAM = f"""
import os, subprocess, sys, time
if sys.argv[1] == "n1.json":
    child = subprocess.Popen(["sleep", "600"])
    open("child", "w").write(str(child.pid))
    os.rename("child", "child.pid")
elif sys.argv[1] == "n3.json":
    if not os.path.exists("continue"):
        sys.exit(0)
else:
    sys.stdout.write({LINE!r} * {10 * (LOG_BACKUPS + 1) * LOG_BYTES // len(LINE)})
    sys.stdout.write("the last of them\\n")
    sys.stdout.flush()
time.sleep(600)
"""
"""n1 has a child of its own; n2 prints ten times what its logs may hold; n3 ends at once."""
HOLD_CHILDREN = """
import os, time
def hold():
    while not os.path.exists("continue"):
        time.sleep(0.005)
os.register_at_fork(after_in_child=hold)
"""
"""A ``sitecustomize`` module. As on a busy host, a new child runs no code of supervisord yet."""


@pytest.fixture
def paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Paths]:
    paths = Paths(tmp_path / ".cluster", None)
    paths.make()
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    environment = supervisor._environment

    def with_program(run_id, paths):
        command = shlex.join([sys.executable, str(program)])
        return {**environment(run_id, paths), "RAFTCACHE_NODE_COMMAND": command}

    monkeypatch.setattr(supervisor, "_environment", with_program)
    monkeypatch.setattr(supervisor, "LOG_BYTES_MAX", LOG_BYTES)
    yield paths
    daemon = Supervisor(paths).process()
    if daemon is not None:
        Supervisor(paths).shutdown()
        assert not wait_gone([daemon], BOUND_S)


def launch(paths: Paths, *nodes: str) -> Process:
    supervisor = Supervisor(paths)
    supervisor.configure(list(nodes), restart="never")
    return supervisor.launch("a run")


def test_supervisord_starts_despite_a_stale_socket_and_pid_file(paths: Paths) -> None:
    first = launch(paths)
    send(first, signal.SIGKILL)
    wait_gone([first], BOUND_S)
    left = [paths.supervisor_socket, paths.run / "supervisord.pid"]
    assert all(path.exists() for path in left)

    second = launch(paths)

    assert second != first
    assert Supervisor(paths).process() == second


def test_a_deleted_socket_is_made_again(paths):
    daemon = launch(paths, "n1")
    for _ in range(2):
        paths.supervisor_socket.unlink()

        wait_until(lambda: Supervisor(paths).process() == daemon, "it answers again")
    assert Supervisor(paths).children()["n1"].has_process


@pytest.mark.parametrize("has_sockets", [True, False])
def test_supervisorctl_accepts_the_configuration(paths, has_sockets):
    # supervisorctl uses the absolute path of the socket, so that path must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as short:
        run = Path(short, "100% run")
        run.symlink_to(paths.run)
        ours = Supervisor(paths)
        ours.configure(["n1"], restart="never", sockets=paths.run if has_sockets else Path(short))
        daemon = ours.launch("a run")
        command = [sys.executable, "-m", "supervisor.supervisorctl", "-c", run / paths.conf.name]
        try:
            assert int(subprocess.check_output([*command, "pid"])) == daemon.pid
        finally:
            ours.shutdown()
            assert not wait_gone([daemon], BOUND_S)


def test_a_nodes_own_children_die_with_it(paths: Paths) -> None:
    launch(paths, "n1")
    pid_file = paths.run / "child.pid"
    wait_until(pid_file.exists, "the program has a child")
    child = int(pid_file.read_text())
    assert identify(child)

    Supervisor(paths).stop_program("n1")

    wait_until(lambda: not identify(child), "the child of a killed node ends")


def test_node_log_size_is_bounded(paths: Paths) -> None:
    launch(paths, "n2")
    log = paths.log("n2")
    wait_until(
        lambda: log.exists() and log.read_text().endswith("the last of them\n"),
        "everything is printed",
    )

    files = [Path(entry) for entry in os.scandir(paths.logs) if entry.name.startswith(log.name)]

    # A file is rotated after the write that exceeds the limit.
    assert all(path.stat().st_size <= LOG_BYTES + 256 * 1024 for path in files)
    assert len(files) <= 1 + LOG_BACKUPS
    assert log.read_text().endswith(LINE + "the last of them\n")


def test_a_node_can_be_started_as_soon_as_it_was_killed(paths: Paths) -> None:
    """Until supervisord has noticed the end of a child, it ignores commands to start it."""
    launch(paths, "n1")
    daemon = Supervisor(paths)
    for _ in range(5):
        killed = daemon.children()["n1"].pid
        daemon.stop_program("n1")
        daemon.start_program("n1")

        child = daemon.children()["n1"]
        assert child.has_process
        assert child.pid != killed


@pytest.mark.parametrize(("name", "signal_name"), [("n1", "SIGKILL"), (GATEWAY, "SIGTERM")])
def test_a_program_can_be_stopped_as_soon_as_it_was_started(paths, tmp_path, name, signal_name):
    """The first signal ends it, so supervisord need not send another one after its timeout."""
    (tmp_path / "sitecustomize.py").write_text(HOLD_CHILDREN)
    environment = supervisor._environment

    def with_held_children(run_id, paths):
        usual = environment(run_id, paths)
        return usual | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{usual['PYTHONPATH']}"}

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(supervisor, "_environment", with_held_children)
        launch(paths, "n1")
    daemon = Supervisor(paths)
    try:
        daemon.start_program(name)
        daemon.stop_program(name)
    finally:
        (paths.run / "continue").touch()

    wait_until(lambda: f"stopped: {name}" in paths.supervisor_log.read_text(), "it has ended")
    log = paths.supervisor_log.read_text()
    assert f"stopped: {name} (terminated by {signal_name})" in log
    assert "killing" not in log


def test_a_start_does_not_report_the_end_of_the_previous_process(paths):
    """A node that was stopped in its first second waits for a retry, which looks like a failure."""
    supervisor = Supervisor(paths)
    supervisor.configure(["n3"], restart="on-crash")
    supervisor.launch("a run")
    wait_until(lambda: supervisor.children()["n3"].state == "BACKOFF", "n3 has ended")
    (paths.run / "continue").touch()

    supervisor.start_program("n3")

    assert supervisor.children()["n3"].state in {"STARTING", "RUNNING"}
