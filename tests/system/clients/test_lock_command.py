"""``raftcache lock`` runs a command while it holds a lock."""

import os
import signal
import subprocess
import sys

import pytest

from orchestrator.testing import RaftCluster
from raftcache.client import Client
from raftcache.client.recipes import Lock
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = [pytest.mark.processes, pytest.mark.raft_cluster(nodes=1)]


def locking(cluster: RaftCluster, *arguments: str) -> "subprocess.Popen[str]":
    return subprocess.Popen(
        [
            *(sys.executable, "-P", "-m", "orchestrator.cli"),
            *("--state", str(cluster.cluster.paths.state), "lock", *arguments),
        ],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def lock(cluster: RaftCluster, *arguments: str) -> "subprocess.CompletedProcess[str]":
    process = locking(cluster, *arguments)
    out, err = process.communicate()
    return subprocess.CompletedProcess(arguments, process.returncode, out, err)


def test_a_command_runs_while_its_lock_is_held(raft_cluster):
    """The command gets the fence, and its exit code is passed on."""
    program = (
        "import os, sys; from raftcache.client import *\n"
        "cache = Client.local(); fence = Fence(os.environ['RAFTCACHE_FENCE_KEY'].encode(),"
        " int(os.environ['RAFTCACHE_FENCE_CREATE_REV']))\n"
        "cache.set('by', 'the command', fence=fence); cache.close(); sys.exit(7)"
    )

    done = lock(raft_cluster, "nightly", "--wait", "60s", "--", sys.executable, "-c", program)

    assert done.returncode == 7, done.stderr
    with Client(raft_cluster.endpoints, timeout=BOUND_S) as cache:
        assert cache.get("by") == b"the command"
        with Lock(cache, "nightly"):
            late = lock(raft_cluster, "nightly", "--wait", "100ms", "--", "true")
    assert late.returncode == 75
    assert "held by another process" in late.stderr


def test_a_command_whose_lock_is_lost_is_ended(raft_cluster, tmp_path):
    mark = tmp_path / "runs"
    process = locking(
        raft_cluster, "l", "--ttl", "2s", "--", "sh", "-c", f"touch {mark}; exec sleep 600"
    )
    wait_until(mark.exists)

    raft_cluster.pause("all")
    _, err = process.communicate()
    raft_cluster.resume()

    assert process.returncode == 128 + 15
    assert "the lock is lost" in err


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_plain_kill_ends_the_command_before_its_lock_is_free(number, raft_cluster, tmp_path):
    """Otherwise it would still run while the next holder has the lock."""
    mark = tmp_path / "pid"
    command = f"echo $$ > {mark}.new; mv {mark}.new {mark}; exec sleep 600"
    with Client(raft_cluster.endpoints, timeout=BOUND_S) as cache:
        process = locking(raft_cluster, "k", "--ttl", "600s", "--", "sh", "-c", command)
        wait_until(mark.exists)

        process.send_signal(number)
        process.communicate()

        assert process.returncode == 128 + 15
        with pytest.raises(ProcessLookupError):
            os.kill(int(mark.read_text()), 0)
        assert not list(cache.keys("lock/k/"))


SIGNAL_IN_POPEN = """
import os, signal, subprocess, sys
from orchestrator.cli import main

started = subprocess.Popen

def popen(command, *arguments, **options):
    child = started(command, *arguments, **options)
    if command == ["sleep", "600"]:
        os.kill(os.getpid(), signal.SIGTERM)
        sys.stderr.write(f"{child.pid}\\n")
    return child

subprocess.Popen = popen
sys.exit(main(sys.argv[1:]))
"""


@pytest.mark.parametrize("verb", [("lock", "k"), ("run", "--nodes", "1")])
def test_a_kill_while_a_command_is_started_ends_it_too(verb, raft_cluster, tmp_path):
    """The signal arrives after the fork, before ``Popen`` has returned."""
    log = tmp_path / "stderr"
    with log.open("w") as stderr:  # The command would inherit a pipe.
        done = subprocess.run(
            [
                *(sys.executable, "-P", "-c", SIGNAL_IN_POPEN),
                *("--state", str(raft_cluster.cluster.paths.state), *verb, "--", "sleep", "600"),
            ],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=stderr,
            stderr=stderr,
            check=False,
        )

    assert done.returncode == 128 + 15, log.read_text()
    [child] = [int(line) for line in log.read_text().splitlines() if line.isdecimal()]
    with pytest.raises(ProcessLookupError):
        os.kill(child, 0)


def test_a_long_wait_does_not_delay_the_error_if_no_node_answers(raft_cluster):
    raft_cluster.pause("n1")
    process = locking(raft_cluster, "nightly", "--wait", "1h", "--timeout", "200ms", "--", "true")
    try:
        assert process.wait(BOUND_S) == 75
    finally:
        process.kill()
        process.communicate()
        raft_cluster.resume("n1")
