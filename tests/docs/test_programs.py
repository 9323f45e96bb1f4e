"""The Python programs of the pages, from top to bottom, against a real cluster."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from orchestrator.testing import RaftCluster
from raftcache import client
from raftcache.client import recipes
from tests.support.pages import programs
from tests.support.paths import ROOT

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes

SHOWN = "tcp://127.0.0.1:7401,tcp://127.0.0.1:7402,tcp://127.0.0.1:7403"


@pytest.mark.parametrize("name", ["client.md", "queue.md", "web-services.md", "failover-demo.md"])
def test_the_programs_of_a_page_run(name: str, raft_cluster: RaftCluster, tmp_path: Path) -> None:
    shown = programs(ROOT / "docs/guides" / name)
    file = tmp_path / "page.py"
    text = "\n".join(shown).replace(SHOWN, ",".join(raft_cluster.endpoints))
    file.write_text(text, encoding="utf-8")

    done = subprocess.run(
        [sys.executable, "-P", "-W", "ignore::ResourceWarning", str(file)],
        cwd=tmp_path,
        env={**os.environ, **raft_cluster.environment, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert shown
    assert done.returncode == 0, done.stderr


def test_the_script_for_ci_runs(tmp_path: Path) -> None:
    page = ROOT / "docs/guides/testing-your-service.md"
    [script] = [text for text in programs(page) if "temporary_cluster" in text]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}

    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=environment, check=True)

    assert (tmp_path / "cluster-logs/n1.log").read_text()


@pytest.fixture
def req_client(raft_cluster: RaftCluster) -> dict[str, Any]:
    """Run the client of the protocol page, with the leader as its first node; return its names."""
    program = programs(ROOT / "docs/reference/protocol.md")[0]
    endpoints = map(raft_cluster.endpoint, [raft_cluster.leader, *raft_cluster.followers])
    names: dict[str, Any] = {}
    assert SHOWN in program
    exec(program.replace(SHOWN, ",".join(endpoints)), names)  # noqa: S102 - our own page
    return names


@pytest.mark.feature("protocol")
def test_first_program_of_the_protocol_runs(req_client, raft_cluster: RaftCluster) -> None:
    assert raft_cluster.client(timeout=120).get("greeting") == b"hello"
    with pytest.raises(RuntimeError, match="wrong_type"):
        req_client["cache"].write({"op": "incr", "key": "greeting"})


def test_req_client_writes_once_if_a_reply_is_lost_with_the_leader(req_client, raft_cluster):
    send_once = req_client["send_once"]

    def lose_first_result(endpoint, request, timeout_ms):
        reply = send_once(endpoint, request, timeout_ms)
        if request["op"] != "incr" or not reply["ok"]:
            return reply
        req_client["send_once"] = send_once
        leader = raft_cluster.leader
        raft_cluster.kill(leader)
        return send_once(raft_cluster.endpoint(leader), request, timeout_ms)

    req_client["send_once"] = lose_first_result

    assert req_client["cache"].write({"op": "incr", "key": "n"})["value"] == 1
    assert req_client["cache"].write({"op": "incr", "key": "n"})["value"] == 2


def test_req_client_does_not_call_a_write_refused_after_an_unknown_attempt(req_client) -> None:
    replies = [
        {"ok": False, "error": "timeout", "applied": "unknown"},
        {"ok": False, "error": "no_space", "applied": "no"},
    ]
    req_client["send_once"] = lambda *_: replies.pop(0)

    with pytest.raises(RuntimeError, match="'no_space', 'applied': 'unknown'"):
        req_client["cache"].write({"op": "incr", "key": "n"})


@pytest.mark.feature("quick start")
def test_readme_program_runs(raft_cluster: RaftCluster, capsys) -> None:
    [program] = [text for text in programs(ROOT / "README.md") if "Client" in text]

    exec(program.replace("local(", "local(timeout=120, "), {})  # noqa: S102 - our own page

    assert capsys.readouterr().out == "sending to ada\n"
    assert raft_cluster.client(timeout=120).get("apples") == b"3"


def test_readme_program_with_pyzmq_runs(raft_cluster: RaftCluster, capsys) -> None:
    [program] = [text for text in programs(ROOT / "README.md") if "zmq" in text]
    raft_cluster.client(timeout=120).set("visits", "6")

    exec(program.replace("tcp://127.0.0.1:7401", raft_cluster.endpoints[0]), {})  # noqa: S102

    assert capsys.readouterr().out == "7\n"


def test_the_consumer_group_of_the_guide_processes_new_and_abandoned_entries(
    raft_cluster: RaftCluster, capsys
) -> None:
    [shown] = [text for text in programs(ROOT / "docs/guides/jobs.md") if "xreadgroup" in text]
    program = shown.replace("redis://127.0.0.1:7479", raft_cluster.redis_url)

    def run_program() -> Any:
        names: dict[str, Any] = {}
        exec(program, names)  # noqa: S102 - our own page
        return names["jobs"]

    with run_program() as jobs:
        abandoned = jobs.xadd("mails", {"to": "grace"})
        jobs.xreadgroup("senders", "dead", {"mails": ">"})
        jobs.xclaim("mails", "senders", "dead", 0, [abandoned], idle=60_000)
    with run_program() as jobs:
        assert jobs.xlen("mails") == jobs.xpending("mails", "senders")["pending"] == 0

    printed = capsys.readouterr().out.splitlines()
    assert printed == ["sending to ada", "sending to grace", "sending to ada"]


def test_every_call_that_replaces_another_works(raft_cluster: RaftCluster) -> None:
    page = (ROOT / "docs/guides/python-calls.md").read_text(encoding="utf-8")
    cells = [line.split(" | ")[1] for line in page.splitlines() if line.startswith("| ")]
    calls = [code for cell in cells for code in re.findall(r"`([A-Za-z_.]+\(.*?\)[^`]*)`", cell)]
    endpoints = ",".join(raft_cluster.endpoints)
    names: dict[str, Any] = {**vars(client), **vars(recipes), "endpoints": endpoints}

    with client.Client(endpoints) as cache:
        for call in calls:
            if call != "run(f)":
                made = eval(call, {**names, "cache": cache})  # noqa: S307 - our own page
                if isinstance(made, client.Client | client.Watch):
                    made.close()

    assert len(calls) > 30
