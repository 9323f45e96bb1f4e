"""`orchestrator.testing` in a separate test suite."""

import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.processes.ports import is_free
from tests.support.waiting import wait_until

from .suites import run_suite

pytestmark = pytest.mark.processes

SUITE = '''
"""A test suite of somebody who uses the cache."""

import os
import threading

import pytest

from orchestrator.testing import RaftCluster
from raftcache.client import Client, Conflict

seen = {}


@pytest.mark.raft_cluster(nodes=3)
class TestThree:
    def test_it_survives_its_leader(self, raft_cluster: RaftCluster) -> None:
        writer = raft_cluster.recording_client(timeout=60.0)
        wrapped = raft_cluster.recording_client(wrapping=raft_cluster.client(timeout=60.0))
        writer.set("greeting", "hello")
        old = raft_cluster.leader

        failover = raft_cluster.kill_leader()

        assert failover.old_leader == old
        assert raft_cluster.leader != old
        assert old in raft_cluster.followers
        assert wrapped.get("greeting") == b"hello"
        assert writer.incr("count") == 1
        with pytest.raises(Conflict):
            wrapped.set("greeting", "hi", if_mod_rev=0)
        raft_cluster.assert_linearizable()
        seen["folder"] = raft_cluster.folder

    def test_the_next_test_gets_it_healed_and_empty(self, raft_cluster: RaftCluster) -> None:
        assert raft_cluster.folder == seen["folder"]
        assert raft_cluster.status().ready
        assert list(raft_cluster.client(timeout=60.0).keys()) == []
        with pytest.raises(AssertionError, match="nothing was recorded"):
            raft_cluster.assert_linearizable()

    def test_faults(self, raft_cluster: RaftCluster) -> None:
        cache = raft_cluster.client(timeout=60.0)
        cache.set("a", "1")
        paused = raft_cluster.pause().old_leader
        assert raft_cluster.leader != paused
        assert raft_cluster.resume() == [paused]
        raft_cluster.wait_ready()
        cut_off = raft_cluster.partition().old_leader
        assert raft_cluster.leader != cut_off
        raft_cluster.heal()
        raft_cluster.wait_ready()
        assert raft_cluster.restart("one-follower")
        assert cache.get("a") == b"1"

    def test_it_shows_what_was_done_when_a_test_fails(self, raft_cluster: RaftCluster) -> None:
        raft_cluster.pause()
        raise AssertionError("on purpose")


def test_client_takes_the_options_of_client(raft_cluster: RaftCluster) -> None:
    raft_cluster.client(codec="json", session_ttl=30, timeout=60).set("list", [1])
    assert raft_cluster.client(timeout=60).get("list") == b"[1]"


def test_one_node_is_what_the_settings_say(raft_cluster: RaftCluster) -> None:
    assert raft_cluster.nodes == ["n1"]
    environment = raft_cluster.environment
    assert environment["RAFTCACHE_ENDPOINTS"] == raft_cluster.endpoint("n1")
    assert environment["PATH"] == os.environ["PATH"]
    seen["one"] = raft_cluster.folder


@pytest.mark.raft_cluster(fresh=True, durability="memory", settings={"raft": {"heartbeat": "40ms"}})
def test_a_fresh_one_is_another(raft_cluster: RaftCluster) -> None:
    assert raft_cluster.folder != seen["one"]
    assert raft_cluster.status().node("n1").status["durability"] == "memory"


@pytest.mark.raft_cluster(node=5)
def test_a_wrong_marker(raft_cluster: RaftCluster) -> None:
    raise AssertionError("never run")


def test_the_session_cluster(raft_cluster_session: RaftCluster) -> None:
    raft_cluster_session.client(timeout=60.0).set("stays", "1")


def test_the_session_cluster_keeps_its_data(raft_cluster_session: RaftCluster) -> None:
    assert raft_cluster_session.client(timeout=60.0).get("stays") == b"1"


@pytest.fixture(scope="module")
def mine(raft_cluster_factory):
    with raft_cluster_factory(nodes=1, durability="fsync") as cluster:
        yield cluster


def test_one_for_a_fixture_of_my_own(mine: RaftCluster) -> None:
    assert mine.status().node("n1").status["durability"] == "fsync"
'''

KILLED = """
import os, signal
from pathlib import Path

def test_killed(raft_cluster):
    Path("endpoint").write_text(raft_cluster.endpoint("n1"))
    os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.fixture
def temporary() -> Iterator[Path]:
    """A folder for the clusters' folders, with a name so short that sockets fit into it."""
    with tempfile.TemporaryDirectory(prefix="rct-") as folder:
        yield Path(folder)


def test_a_suite_runs_its_tests_against_real_clusters(tmp_path: Path, temporary: Path) -> None:
    done = run_suite(tmp_path, SUITE, TMPDIR=str(temporary))

    assert "1 failed, 9 passed, 1 error" in done.stdout, done.stdout + done.stderr
    assert "has no `node`: did you mean nodes? it takes nodes, durability" in done.stdout
    assert "cluster of raft_cluster" in done.stdout, "a failure describes the cluster"
    assert "pause leader\n" in done.stdout
    assert " leads in term " in done.stdout
    assert not list(temporary.glob("raftcache-*"))


def test_killed_test_suite_leaves_no_cluster_behind(tmp_path: Path, temporary: Path) -> None:
    done = run_suite(tmp_path, KILLED, TMPDIR=str(temporary))

    assert done.returncode == -signal.SIGKILL, done.stdout + done.stderr
    port = int((tmp_path / "endpoint").read_text().rpartition(":")[2])
    wait_until(lambda: not list(temporary.glob("raftcache-*")), "the folder is deleted")
    assert is_free("127.0.0.1", port)


def test_ctrl_c_ends_the_suite_in_order(tmp_path: Path, temporary: Path) -> None:
    done = run_suite(tmp_path, KILLED.replace("SIGKILL", "SIGINT"), TMPDIR=str(temporary))

    assert done.returncode == pytest.ExitCode.INTERRUPTED, done.stdout + done.stderr
    assert not done.stderr
    assert not list(temporary.glob("raftcache-*"))
