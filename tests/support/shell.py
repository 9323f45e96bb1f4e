"""Runs the command line in the folder of a cluster."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import weakref
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from orchestrator.cli import main
from orchestrator.cli.registry import TAKES_COMMAND
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import GATEWAY, GATEWAY_OFFSET, REDIS_OFFSET
from orchestrator.hosting.folder.state import port_offsets
from orchestrator.hosting.processes.ports import reserve_ports
from orchestrator.hosting.processes.process import processes_of_run
from orchestrator.hosting.supervision.supervisor import Supervisor
from tests.support.paths import ROOT
from tests.support.settling import settle
from tests.support.waiting import BOUND_S, wait_until

SMALL_LOG = "storage: {segment: 256KiB}\n"
"""For cluster.yaml. Each new node writes a whole segment, which is slow at the default size."""
STABLE_LEADER = "raft: {election_timeout: 1s-2s}\n"
"""For cluster.yaml, so that a busy host causes no election. The first election takes a second
longer, and so does a failover after a pause or a partition, but not after a kill."""
_ANY_PORTS = "base_port: auto"
_COMMAND_LINE = ("-P", "-m", "orchestrator.cli")


def run_here(*arguments: str) -> tuple[int, str, str]:
    """Run a command in the current folder; return its exit code and its output.

    It runs in this process, because a new interpreter needs ten times as much processor time.
    Commands that start a program get their own process: they keep its signal handlers, and make it
    adopt orphans and reap all of its children, which would affect later tests.
    """
    if TAKES_COMMAND & set(arguments):
        done = subprocess.run(
            [sys.executable, *_COMMAND_LINE, *arguments],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout, done.stderr
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)
    handlers = {number: signal.getsignal(number) for number in numbers}
    with (
        tempfile.TemporaryFile("w+", encoding="utf-8") as out,
        tempfile.TemporaryFile("w+", encoding="utf-8") as err,
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
    ):
        try:
            code = main(arguments)
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
        out.seek(0)
        err.seek(0)
        return code, out.read(), err.read()


class Shell:
    """The command line, run in a cluster's folder."""

    def __init__(
        self, folder: Path, yaml: str, *, root: Path = ROOT, python: Path = Path(sys.executable)
    ) -> None:
        """``root`` is the folder with the source, which may be that of another release.

        Commands from such a folder, or for another ``python``, run in processes of their own.
        """
        self._python = python
        self.folder = folder
        self.root = root
        if root != ROOT and _ANY_PORTS in yaml:
            yaml = yaml.replace(_ANY_PORTS, f"base_port: {self.reserve_ports()}")
        (folder / "cluster.yaml").write_text(yaml)

    def reserve_ports(self) -> int:
        """Reserve a range of ports for as long as this object exists; return its first.

        A command in another process would release the range that it chose when it ends, or even
        before its nodes listen, and another test could take it. ``tests/support/ports.py``
        prevents that only for clusters that are created in this process.
        """
        offsets = [*port_offsets(5), GATEWAY_OFFSET, REDIS_OFFSET]
        ports = reserve_ports("127.0.0.1", offsets, start=zlib.crc32(bytes(self.folder)))
        assert ports is not None, "this host has no free ports"
        weakref.finalize(self, ports.close)
        return ports.base

    def start(self, *arguments: str, stdin: int | None = None) -> "subprocess.Popen[str]":
        """Start a command."""
        return subprocess.Popen(
            [self._python, *_COMMAND_LINE, *arguments],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(self.root)},
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    @contextlib.contextmanager
    def running(
        self, *arguments: str, stdin: int | None = None
    ) -> Iterator["subprocess.Popen[str]"]:
        """Start a command for a block, and kill it at the end unless it has ended."""
        with self.start(*arguments, stdin=stdin) as process:
            try:
                yield process
            finally:
                process.kill()

    def __call__(self, *arguments: str) -> tuple[int, str, str]:
        """Run a command; return its exit code and its output.

        It is repeated if it did nothing because of an election, which a busy host may cause.
        """

        def result() -> tuple[int, str, str] | None:
            code, out, err = self._run(*arguments)
            assert "Traceback" not in err, err
            return None if "there is no leader now" in err else (code, out, err)

        return wait_until(result, f"a leader for {arguments}")

    def _run(self, *arguments: str) -> tuple[int, str, str]:
        """Run a command once."""
        if self.root == ROOT and self._python == Path(sys.executable):
            with contextlib.chdir(self.folder):
                return run_here(*arguments)
        with self.running(*arguments) as process:
            out, err = process.communicate(timeout=3 * BOUND_S)
        return process.returncode, out, err

    def document(self, *arguments: str, code: int = 0) -> dict[str, Any]:
        """Run a command with ``--json``; return its document."""
        found, out, err = self(*arguments, "--json")
        assert found == code, (out, err)
        document: dict[str, Any] = json.loads(out)
        assert document["schema"] == 1
        return document

    def status(self, health: str) -> dict[str, Any]:
        """Wait until `status` reports this health, and return its document."""

        def reported() -> tuple[int, dict[str, Any]] | None:
            code, out, _ = self("status", "--json")
            document = json.loads(out)
            return (code, document) if document["health"] == health else None

        code, document = wait_until(reported, f"the health is {health}", pause_s=0.05)
        assert code == {"ok": 0, "degraded": 1}.get(health, 69), document
        return document

    def end(self) -> None:
        """Take the cluster down, if there is one, and check that no process is left."""
        state = self.folder / ".cluster/cluster.json"
        run_id = self.remembered()["run_id"] if state.exists() else ""
        code, out, err = self("down")
        assert code in {0, 69}, (out, err)
        assert not run_id or processes_of_run(run_id) == []

    def remembered(self) -> dict[str, Any]:
        """Return the state file."""
        found: dict[str, Any] = json.loads((self.folder / ".cluster/cluster.json").read_bytes())
        return found

    def pids(self) -> dict[str, int]:
        """Return the processes of the run by name."""
        return {one["name"]: one["pid"] for one in self.document("ps")["processes"]}

    def settled(self, name: str) -> None:
        """Wait until supervisord has seen a child live long enough to count as started.

        If it dies earlier, supervisord counts a failed start and not a crash.
        """
        cluster = Cluster.at(self.folder / "cluster.yaml")
        supervisor = Supervisor(cluster.paths)

        def counts_as_started() -> bool:
            child = supervisor.gateway() if name == GATEWAY else supervisor.children().get(name)
            return child is not None and child.state == "RUNNING"

        wait_until(counts_as_started, f"{name} is RUNNING")


@contextlib.contextmanager
def cluster_in(folder: Path, yaml: str, *options: str) -> Iterator[Shell]:
    """Run a cluster for a block, which begins when it has settled. ``options`` go to `up`."""
    shell = Shell(folder, yaml)
    try:
        shell.document("up", *options)
        settle(Cluster.at(folder / "cluster.yaml"))
        yield shell
    finally:
        shell.end()
