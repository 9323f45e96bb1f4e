"""Our processes get their signals, even if the program that has started them blocks signals."""

import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support.paths import ROOT
from tests.support.shell import BOUND_S, SMALL_LOG

pytestmark = pytest.mark.processes

SHOW_BLOCKED = (
    "import signal; print('blocked:', list(signal.pthread_sigmask(signal.SIG_BLOCK, ())))"
)
RUN_MODULE = """
import contextlib, runpy, sys
with contextlib.suppress(SystemExit, FileNotFoundError):
    runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""


@contextmanager
def blocking_signals():
    numbers = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def test_nodes_and_the_gateway_stop_in_order(shell):
    settings = f"nodes: 1\nbase_port: auto\ngateway: {{http: auto}}\n{SMALL_LOG}"
    (shell.folder / "cluster.yaml").write_text(settings)
    with blocking_signals():
        shell.document("up")
        assert signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, ())

    code, out, _ = shell("down")

    assert code == 0
    assert "by force" not in out


@pytest.mark.parametrize(
    "module",
    [
        "orchestrator.cli",
        "orchestrator.hosting.supervision.supervisord",
        "raftcache.gateway",
        "raftcache.node",
        "raftcache.standalone",
    ],
)
def test_each_program_unblocks_its_signals(module):
    command = [sys.executable, "-c", RUN_MODULE + SHOW_BLOCKED, module, "--help"]
    with blocking_signals():
        done = subprocess.run(
            command, cwd=ROOT, capture_output=True, text=True, timeout=BOUND_S, check=False
        )

    assert done.stdout.endswith("blocked: []\n"), done.stderr
