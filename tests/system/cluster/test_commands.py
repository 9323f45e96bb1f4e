"""The commands on a real cluster, with supervisord and real signals."""

import json
import os
import select
import shutil
import signal
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.processes.process import processes_of_run
from raftcache.common.system.process_state import sample
from tests.support.shell import BOUND_S, SMALL_LOG, Shell, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("shared"), SMALL_LOG + "base_port: auto\n") as shell:
        yield shell


@pytest.fixture
def running(shared):
    """A shared cluster of three nodes, which are all ready."""
    shared.document("up")
    return shared


def test_cluster_lifecycle_from_first_up_to_wipe(shell: Shell) -> None:
    code, out, _ = shell("up")
    assert code == 0
    assert "cluster demo is up: " in out
    assert 'raftcache.Client("127.0.0.1:' in out
    assert all(len(line) <= 80 for line in out.splitlines() if line.startswith(("node", "n")))

    assert shell("set", "greeting", "hello") == (0, "created at revision 1\n", "")
    assert shell("get", "greeting") == (0, "hello\n", "")
    assert shell("get", "nothing") == (1, "", "")
    assert shell("incr", "hits", "5")[1] == "5\n"
    assert shell("keys")[1] == "greeting\nhits\n"
    assert shell("set", "two\nlines", "")[0] == 0
    assert shell("keys", "two")[1] == "two\\nlines\n"
    assert shell("delete", "nothing")[0] == 1
    assert shell("set", "greeting", "x", "--if-rev", "99")[0] == 1

    killed = lose_leader(shell, "kill", undo="start")
    assert killed["nodes"] == [killed["old_leader"]]
    assert killed["leader"] != killed["old_leader"]
    assert killed["term"] > killed["old_term"]
    assert killed["leader"] in killed["votes"]
    assert len(killed["votes"]) == 2
    assert killed["after_ms"] > 0
    assert shell("get", "greeting")[1] == "hello\n"
    assert shell("set", "greeting", "again")[0] == 0
    status = shell.status("degraded")
    assert [node["state"] for node in status["nodes"] if node["name"] in killed["nodes"]] == [
        "killed"
    ]

    assert shell.document("start")["nodes"] == killed["nodes"]
    assert shell.status("ok")["leader"]
    code, out, _ = shell("down")
    assert code == 0
    assert "3 nodes ended; no process, no port and no socket is left" in out
    assert shell("status")[0] == 69

    assert shell("up")[0] == 0
    assert shell("get", "greeting")[1] == "again\n"
    assert shell("down", "--wipe")[0] == 0
    assert sorted(path.name for path in (shell.folder / ".cluster").iterdir()) == [
        ".gitignore",
        "lock",
    ]


def lose_leader(shell: Shell, verb: str, *, undo: str) -> dict[str, Any]:
    """Run `VERB leader`; undo and repeat it if the election takes longer than the command waits."""

    def replaced() -> dict[str, Any] | None:
        document = shell.document(verb, "leader")
        if document["leader"] is not None:
            return document
        assert shell(undo)[0] == 0
        assert shell("wait", "--for", "ready")[0] == 0
        return None

    return wait_until(replaced, f"`{verb} leader` has seen the next one")


def test_lost_majority_is_reported_and_writes_are_not_applied(running) -> None:
    code, out, _ = running("kill", "majority")
    assert code == 0
    assert "no quorum: writes will wait (1 of 3 nodes up, 2 must agree)" in out
    code, _, err = running("set", "refused", "b")
    assert code == 69
    assert "nothing was done" in err
    assert running("status")[0] == 69

    assert running("start")[0] == 0
    assert running("get", "refused") == (1, "", "")


def test_a_paused_leader_is_replaced_and_comes_back(running) -> None:
    paused = lose_leader(running, "pause", undo="resume")
    assert paused["changed"]
    status = running.status("degraded")
    frozen = next(node for node in status["nodes"] if node["name"] == paused["nodes"][0])
    assert frozen["state"] == "paused"
    assert sample(frozen["pid"]).paused
    assert frozen["supervisor"] in {"STARTING", "RUNNING"}

    assert running.document("resume")["nodes"] == paused["nodes"]
    assert running.document("resume")["nodes"] == []
    assert running.document("wait", "--for", "ready")["leader"]


def test_a_stopped_leader_hands_over(running):
    stopped = lose_leader(running, "stop", undo="start")

    assert stopped["changed"]
    assert running.document("start")["nodes"] == stopped["nodes"]
    assert running.document("start")["nodes"] == []


def test_a_rolling_restart_replaces_every_process_and_the_leader_last(running):
    cluster = Cluster.at(running.folder / "cluster.yaml")
    leader, before = cluster.wait("ready").leader, running.pids()

    names = running.document("restart", "--rolling")["nodes"]

    assert (sorted(names), names[-1]) == (["n1", "n2", "n3"], leader)
    assert dict(running.pids().items() & before.items()).keys() == {"supervisord"}
    assert running.status("ok")["leader"]


def test_killed_supervisord_stops_its_nodes_and_up_restarts_them(shell: Shell) -> None:
    assert "n1 leads 1 node in term " in shell("up", "--nodes", "1")[1]
    shell("set", "a", "b")
    pids = shell.pids()

    os.kill(pids["supervisord"], signal.SIGKILL)

    run_id = shell.remembered()["run_id"]
    wait_until(lambda: processes_of_run(run_id) == [], "its nodes are gone")
    assert shell("status")[0] == 69
    assert shell("up")[0] == 0
    assert shell("get", "a")[1] == "b\n"
    os.kill(shell.pids()["supervisord"], signal.SIGKILL)
    assert shell("down")[0] == 0


MOMENTS: dict[str, Callable[[Path], object]] = {
    "the state is saved": lambda state: (state / "cluster.json").exists(),
    "a node has a directory": lambda state: any((state / "nodes").glob("n?")),
    "all nodes are bootstrapped": lambda state: any(
        b'"bootstrapped": true' in path.read_bytes() for path in state.glob("cluster.json")
    ),
    "supervisord is about to start": lambda state: any(state.rglob("supervisord.conf")),
    "a node has logged": lambda state: any(
        path.stat().st_size for path in (state / "logs").glob("n?.log")
    ),
}


@pytest.mark.parametrize("moment", MOMENTS)
def test_killed_up_resumes_with_the_same_cluster_id(tmp_path, shell, moment):
    """Otherwise nodes of two different clusters would share the addresses."""
    nodes = "2" if moment == "a node has a directory" else "1"
    with shell.running("up", "--nodes", nodes) as killed:
        wait_until(lambda: MOMENTS[moment](tmp_path / ".cluster"), moment, pause_s=0.002)
    cluster_id = shell.remembered()["cluster_id"]

    shell.document("up")

    assert killed.returncode == -signal.SIGKILL
    assert shell.remembered()["cluster_id"] == cluster_id
    assert shell("set", "a", "b")[0] == 0


def test_a_taken_port_is_found_before_anything_starts(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        shell = Shell(tmp_path, f"base_port: {port - 102}\n")

        code, out, err = shell("up")

    assert (code, out) == (78, "")
    assert f"port {port} (n2, peers) is in use by pid {os.getpid()}: " in err
    assert not (tmp_path / ".cluster/cluster.json").exists()


def test_a_program_at_the_ports_of_a_stopped_cluster_is_not_taken_for_a_node(shell):
    shell.document("up", "--nodes", "1")
    shell.document("set", "greeting", "hello")
    shell.document("down")

    with socket.create_server(("127.0.0.1", shell.remembered()["base_port"] + 1)):
        assert "no node is running" in shell("events", "--for", "1ms")[2]
        code, _, err = shell("up")

    assert (code, "write base_port: " in err) == (78, True)
    with shell.running("events", "-f", "--json") as events:
        assert "listening" in events.stderr.readline()
        assert "no node is running; events are printed as soon as" in events.stderr.readline()
        shell.document("up")
        assert shell("get", "greeting")[1] == "hello\n"
        # It may not have listened during `up`.
        wait_until(lambda: shell("restart", "n1") and select.select([events.stdout], [], [], 1)[0])


def test_up_with_another_size_is_refused_with_both_remedies(shell):
    shell.document("up", "--nodes", "1")

    code, _, err = shell("up", "--nodes", "2")
    assert code == 78
    assert "the cluster here has 1 node, not 2" in err
    assert "bin/cluster scale 2" in err
    assert "bin/cluster up --wipe --nodes 2" in err

    assert shell.document("up", "--nodes", "2", "--wipe")["started"] == ["n1", "n2"]
    assert len(shell.document("up")["nodes"]) == 2, "the data decides, not cluster.yaml"


def test_node_that_lost_its_data_returns_with_a_new_incarnation(running) -> None:
    """It may have voted, so it must not vote again with an empty directory."""
    running("set", "a", "b")
    running("stop", "n3")
    shutil.rmtree(running.folder / ".cluster/nodes/n3")

    assert running("start")[0] == 0

    status = running.document("wait", "--for", "ready")
    incarnations = {node["name"]: node["status"]["incarnation"] for node in status["nodes"]}
    assert incarnations["n3"] > incarnations["n1"] == incarnations["n2"] == 1
    assert running("get", "a")[1] == "b\n"
    assert running("restart", "n3")[0] == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGTERM])
def test_a_foreground_cluster_ends_with_its_terminal(shell: Shell, number: signal.Signals) -> None:
    with shell.running("up", "--foreground", "--nodes", "1") as foreground:
        for line in foreground.stderr:
            if line.startswith("showing logs"):
                break
        run_id = shell.remembered()["run_id"]
        assert len(processes_of_run(run_id)) == 2

        foreground.send_signal(number)
        out, _ = foreground.communicate(timeout=3 * BOUND_S)

    assert foreground.returncode == 0
    assert "no process, no port and no socket is left" in out
    assert processes_of_run(run_id) == []


def test_logs_and_events_show_node_output(running) -> None:
    with running.running("events", "-f", "--json") as events:

        def reports_a_role():
            while select.select([events.stdout], [], [], 0)[0]:
                if json.loads(events.stdout.readline())["kind"] == "role":
                    return True
            running("transfer")  # It may not have listened yet.
            return False

        wait_until(reports_a_role, pause_s=0.1)
        events.send_signal(signal.SIGINT)
        events.communicate(timeout=BOUND_S)

    code, out, _ = running("logs", "n1,n2", "-n", "1")
    assert code == 0
    assert sorted(line.split(" | ")[0] for line in out.splitlines()) == ["n1", "n2"]


def test_get_suggests_the_key_of_a_redis_client_only_on_a_terminal(running, monkeypatch):
    running("set", "redis/0/colour", "blue")
    assert running("get", "colour") == (1, "", "")

    monkeypatch.setattr("orchestrator.cli.commands.data._is_terminal", lambda: True)

    code, out, err = running("get", "colour")
    assert (code, out) == (1, "")
    assert "get redis/0/colour" in err
    assert running("get", "size") == (1, "", "")
    assert running("get", "k" * 1024) == (1, "", "")


def test_closed_output_pipe_exits_141_silently(running) -> None:
    with running.running("logs", "-f") as logs:
        logs.stdout.readline()
        logs.stdout.close()
        running("restart", "n1")
        assert logs.stderr.read() == ""
    assert logs.returncode == 141
