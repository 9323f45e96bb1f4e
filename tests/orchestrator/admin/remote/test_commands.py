"""Commands for nodes on other hosts, which are given by their endpoints."""

import json
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from orchestrator.hosting.config.spec import PORT_BAND
from raftcache.node.snapshots.download import PART_BYTES
from raftcache.storage.snapshot_export import read_export
from raftcache.store.machine import StateMachine
from raftcache.store.snapshots.reader import Restorer
from tests.support.nodes import Nodes, let_join, new_node, write_settings
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

from ..scripted import FOREVER_SECONDS

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """Three nodes that accept administration on their sockets for clients."""
    with Nodes(tmp_path_factory.mktemp("remote")) as nodes:
        for node in nodes:
            node.values["client_role"] = "admin"
            write_settings(node)
        let_join(nodes)
        yield nodes


@pytest.fixture
def nodes(shared):
    shared.start()
    shared.done("n1", "delete_range", prefix=b"")
    yield shared
    if (added := shared.by_name.pop("n9", None)) and added.is_running():
        added.kill()


@pytest.fixture
def run(nodes, tmp_path, monkeypatch):
    """Runs a command that knows the first two nodes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", ",".join(nodes.endpoints[:2]))
    return run_here


def document(run, *arguments: str, code: int = 0) -> dict[str, Any]:
    found, out, error = run(*arguments, "--json")
    assert found == code, (out, error)
    shown: dict[str, Any] = json.loads(out)
    return shown


def test_data_is_read_and_written(run) -> None:
    rev = str(document(run, "set", "greeting", "hello")["mod_rev"])
    assert run("get", "greeting")[1] == "hello\n"
    assert run("incr", "hits", "3")[1] == "3\n"
    assert run("expire", "greeting", "1h")[0] == 0
    assert 3_590 < float(run("ttl", "greeting")[1]) <= 3_600
    assert run("keys", "--values")[1] == "greeting  hello\nhits  3\n"
    assert run("watch", "greeting", "--from-rev", rev, "-n", "1")[1].split() == [
        rev,
        "set",
        "greeting",
        "hello",
    ]
    assert run("lock", "job", "--", "sh", "-c", "exit 3")[0] == 3
    assert run("append", "greeting", "!")[:2] == (0, "6\n")
    assert run("copy", "greeting", "hits", "--if-absent")[0] == 1
    assert run("copy", "greeting", "other", "--move")[:2] == (0, "moved\n")
    assert run("copy", "greeting", "other")[0] == 1
    assert run("copy", "other", "greeting", "--if-absent")[:2] == (0, "copied\n")
    assert run("get", "greeting")[1] == "hello!\n"
    assert run("delete", "other")[0] == 0
    assert run("delete", "greeting")[0] == 0
    assert run("get", "greeting")[0] == 1


def test_status_and_wait_report_unreachable_nodes(run, nodes: Nodes) -> None:
    assert run("wait")[0] == 0
    healthy = document(run, "status")
    lost = nodes.followers()[0]
    nodes[lost].kill()

    degraded = document(run, "status", code=1)
    address = nodes[lost].client_endpoint.removeprefix("tcp://")

    assert (healthy["health"], healthy["supervisor_running"]) == ("ok", None)
    assert all(node["memory_bytes"] > 0 for node in healthy["nodes"])
    assert (degraded["health"], degraded["leader"]) == ("degraded", healthy["leader"])
    states = {node["name"]: node["state"] for node in degraded["nodes"]}
    assert states == {name: "unreachable" if name == lost else "ready" for name in nodes.by_name}
    assert f"{address}: Connection refused" in run("status")[1]
    assert run("wait", "--for", "caught-up")[0] == 0
    code, _, err = run("wait", "--timeout", "100ms")
    assert code == 75
    assert f"{lost} unreachable" in err


def test_without_a_majority_the_exit_codes_are_those_of_a_local_cluster(
    run, nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", ",".join(nodes.endpoints))
    rev = str(document(run, "set", "greeting", "hello")["mod_rev"])
    for name in nodes.followers():
        nodes[name].kill()
    (left,) = [node.name for node in nodes if node.is_running()]
    wait_until(lambda: (nodes.status(left) or {"leader": 1})["leader"] is None, "it steps down")

    assert document(run, "status", code=69)["health"] == "no quorum"
    assert run("set", "k", "v")[0] == 69
    assert run("get", "greeting", "--local")[1] == "hello\n"
    assert "hello" in run("watch", "greeting", "--from-rev", rev, "-n", "1")[1]
    nodes[left].kill()
    code, _, err = run("status")
    assert code == 69
    assert "no node answers at the addresses in RAFTCACHE_ENDPOINTS" in err

    nodes["n1"].start()
    wait_until(lambda: nodes.status("n1"), "it answers")
    code, _, err = run("snapshot", "save", "saved", "--from", "n1")
    assert (code, "does not know which of its" in err) == (1, True)
    assert "raftcache node --restore DIR" in err


def test_a_node_is_admitted_runs_leads_and_is_removed(run, nodes: Nodes) -> None:
    newcomer = new_node(nodes, 9)
    address = newcomer.client_endpoint.removeprefix("tcp://")

    added = document(run, "add", "n9", "--address", address)
    assert not document(run, "add", "n9", "--address", address)["changes"], "it is a member"
    taken = run("add", "n9", "--address", nodes["n1"].client_endpoint)
    newcomer.start()
    wait_until(lambda: run("status")[0] == 0, "all nodes are ready")
    wait_until(lambda: run("transfer", "n9")[0] == 0, "n9 leads")
    removed = document(run, "remove", "n9")

    (change,) = added["changes"]
    (member,) = [one for one in change["members"] if one["id"] == "n9"]
    port = int(address.rpartition(":")[2])
    assert (member["role"], member["peer"]) == ("learner", f"tcp://127.0.0.1:{port + PORT_BAND}")
    assert taken[0] == 1
    assert "n9 is a member already" in taken[2]
    assert [one["removed"] for one in removed["changes"]] == [["n9"]]
    assert {node["name"] for node in removed["nodes"]} == {"n1", "n2", "n3"}
    assert run("remove", "n9")[0] == 64


def test_a_node_that_never_joined_is_removed_as_a_learner(run, nodes):
    assert run("add", "n9", "--address", new_node(nodes, 9).client_endpoint)[0] == 0

    code, out, _ = run("remove", "n9")

    assert code == 0
    assert "learner, incarnation" in out
    assert "voter, incarnation" not in out


def test_a_snapshot_is_copied_to_this_host(run, nodes: Nodes, tmp_path: Path) -> None:
    for number in range(20):
        nodes.done("n1", "set", key=b"key-%d" % number, value=bytes(100_000))
    nodes.done("n1", "set", key=b"token", value=b"secret")
    nodes.done("n1", "delete", key=b"token")

    saved = document(run, "snapshot", "save", "saved")

    assert b"secret" not in (tmp_path / "saved").read_bytes()
    assert saved["keys"] == 20
    assert nodes.done(saved["node"], "status")["backup_unix_ms"]
    assert saved["bytes"] > PART_BYTES
    reader = read_export(str(tmp_path / "saved"))
    restorer = Restorer()
    for piece in reader.slices():
        restorer.feed(piece)
    reader.close()
    assert StateMachine.resume(*restorer.finish()).key_count == 20
    assert run("snapshot", "save", "saved")[0] == 64, "it exists"
    follower = nodes.followers()[0]
    again = document(run, "snapshot", "save", "saved", "--force", "--from", follower)
    assert again["node"] == follower


def test_events_are_followed(nodes: Nodes) -> None:
    command = [sys.executable, "-m", "orchestrator.cli", "events", "--follow", "--json"]
    reported = threading.Event()

    def elect() -> None:
        while not reported.wait(0.1):
            nodes.ask("n1", "leader_transfer")

    with subprocess.Popen(
        [*command, "--endpoints", nodes.endpoints[0]], cwd=ROOT, stdout=subprocess.PIPE, text=True
    ) as listening:
        electing = threading.Thread(target=elect)
        electing.start()
        try:
            kinds = (json.loads(line)["kind"] for line in listening.stdout)
            assert "leader" in kinds
        finally:
            reported.set()
            listening.kill()
            electing.join()


@pytest.fixture
def silent(nodes, monkeypatch):
    """Pause a follower, and return its name. Only --timeout can end a wait for it."""
    for name in (
        "remote.access.ANSWER_SECONDS",
        "remote.discovery.ANSWER_SECONDS",
        "remote.discovery._CONNECT_SECONDS",
        "membership.requests.ASK_SECONDS",
    ):
        monkeypatch.setattr(f"orchestrator.admin.{name}", FOREVER_SECONDS)
    name = nodes.followers()[0]
    nodes[name].pause()
    yield name
    nodes[name].resume()


@pytest.mark.parametrize("timeout", ["8", "8s"])
def test_a_silent_node_leaves_time_for_a_snapshot(run, silent, timeout):
    code, _, error = run("snapshot", "save", "saved", "--timeout", timeout)

    assert code == 0, error


def test_a_change_that_needs_a_silent_node_ends_at_its_timeout(nodes, run, silent):
    [other] = {node.name for node in nodes} - {silent, nodes.leader(but=silent)}

    code, _, error = run("remove", other, "--timeout", "2s")

    assert code in {69, 75}, error
    assert "not committed" in error or "nothing was done" in error


@pytest.mark.parametrize("command", ["snapshot save saved", "remove n1", "transfer"])
def test_a_command_for_only_a_silent_node_ends_at_its_timeout(nodes, run, silent, command):
    endpoint = nodes[silent].client_endpoint

    code, _, error = run(*command.split(), "--timeout", "100ms", "--endpoints", endpoint)

    assert code == 69
    assert "does not answer" in error
