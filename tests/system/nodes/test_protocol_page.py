"""All examples of docs/reference/protocol.md, sent over ZeroMQ from Python and from JavaScript."""

import itertools
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import zmq

from orchestrator.testing import RaftCluster
from tests.support.nodes import ANSWER_MS
from tests.support.pages import programs
from tests.support.programs import NODE_MODULES, node_js
from tests.support.protocol_page import PAGE, Example, SessionIds, differences, examples

pytest_plugins = ["orchestrator.testing"]
# The revisions on the page need a new cluster. Long timeouts prevent elections on a busy host.
PATIENT = {"raft": {"heartbeat": "100ms", "election_timeout": "1s-2s"}}
NO_JOB_DATABASE = {"cache": {"never_evict": []}}
pytestmark = [
    pytest.mark.processes,
    pytest.mark.raft_cluster(nodes=3, fresh=True, settings=PATIENT | NO_JOB_DATABASE),
]

Ask: TypeAlias = Callable[[str, dict[str, Any]], dict[str, Any]]
"""Sends a request to an endpoint and returns the reply."""
SHOWN_ENDPOINT = re.compile(r"tcp://127\.0\.0\.1:740(\d)")
PROGRAM = Path(__file__).parent / "ask.js"


def compare(cluster: RaftCluster, ask: Ask) -> list[str]:
    """Send all examples in their order; return how the replies differ from the page."""
    found, ids = [], SessionIds()
    for example in examples():
        reply = ask(endpoint_for(cluster, example), ids.request_of(example))
        reply = ids.as_shown(example, reply)
        found += [f"{example.request}: {what}" for what in differences(example, reply)]
    return found


def endpoint_for(cluster: RaftCluster, example: Example) -> str:
    """Return where an example goes: to a node that does not lead."""
    node = cluster.followers[0]
    if example.admin:
        return cluster.cluster.paths.admin_endpoint(node)
    return cluster.endpoint(node)


def test_a_req_socket_with_json_gets_what_the_page_says(raft_cluster: RaftCluster) -> None:
    with zmq.Context() as context:

        def ask(endpoint: str, request: dict[str, Any]) -> dict[str, Any]:
            with context.socket(zmq.REQ) as socket:
                socket.setsockopt(zmq.LINGER, 0)
                socket.connect(endpoint)
                socket.send(json.dumps(request).encode())
                assert socket.poll(ANSWER_MS), f"no reply to {request}"
                reply: dict[str, Any] = json.loads(socket.recv())
                return reply

        assert compare(raft_cluster, ask) == []
    assert "'ok': True" in run_shown("python", [sys.executable, "-c"], raft_cluster)


def test_node_js_gets_what_the_page_says(raft_cluster: RaftCluster) -> None:
    """With the npm package `zeromq`, and both socket types and encodings in turn."""
    sockets = itertools.cycle(["REQ", "DEALER"])
    encodings = itertools.cycle(["msgpack", "msgpack", "json"])
    with program() as process:

        def ask(endpoint: str, request: dict[str, Any]) -> dict[str, Any]:
            line = {
                "endpoint": endpoint,
                "socket": next(sockets),
                "encoding": next(encodings),
                "request": request,
            }
            process.stdin.write(json.dumps(line) + "\n")
            process.stdin.flush()
            answer = process.stdout.readline()
            if not answer:
                pytest.fail(f"{request}: {process.stderr.read()}")
            reply: dict[str, Any] = json.loads(answer)
            return reply

        assert compare(raft_cluster, ask) == []
    assert run_shown("js", [node_js(), "-e"], raft_cluster) == "hallo\n"


def run_shown(language: str, command: list[str], cluster: RaftCluster) -> str:
    """Run the program that the page shows in a language; return what it prints."""
    text = programs(PAGE, language)[0]
    assert SHOWN_ENDPOINT.search(text)
    text = SHOWN_ENDPOINT.sub(lambda match: cluster.endpoint(f"n{match[1]}"), text)
    done = subprocess.run(
        [*command, text],
        env={**os.environ, "NODE_PATH": str(NODE_MODULES)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def program() -> Iterator["subprocess.Popen[str]"]:
    """Run ask.js."""
    with subprocess.Popen(
        [node_js(), PROGRAM],
        env={**os.environ, "NODE_PATH": str(NODE_MODULES)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def test_the_steps_for_jobs_share_a_queue_with_the_python_client(raft_cluster: RaftCluster) -> None:
    def key(folder: str, job: int) -> str:
        return f"queue/mail/{folder}/{job:019d}" + ("" if "claims" in folder else "~pinned")

    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.linger, socket.rcvtimeo = 0, ANSWER_MS
        socket.connect(raft_cluster.endpoint(raft_cluster.followers[0]))

        def ask(op: str, **fields: Any) -> dict[str, Any]:
            socket.send_json({"op": op, **fields})
            reply = socket.recv_json()
            assert reply["ok"], reply
            return reply

        mail = raft_cluster.client().queue("mail")
        mail.put("from Python")
        job = ask("incr", key="queue/mail/last~pinned")["value"]
        values = {key("data", job): "from JSON", key("state/jobs", job): "000000"}
        ask("txn", then=[{"op": "set", "key": name, "value": values[name]} for name in values])

        numbers = {"session": ask("session_open", ttl_ms=60_000)["session"], "seq": 1}
        claim = ask("claim_job", prefix="queue/mail/", token="me", max_attempts=5, **numbers)  # noqa: S106
        job = claim["job"]
        assert ask("get", key=key("data", job))["value"] == "from Python"
        ask(
            "txn",
            fence={"key": key("state/claims", job), "create_rev": claim["create_rev"]},
            then=[{"op": "delete", "key": key(folder, job)} for folder in ("data", "state/jobs")],
        )

        with mail.get() as taken:
            assert taken.value == b"from JSON"
        left = ask("range", prefix="queue/mail/", keys_only=True)["items"]
        assert [item["key"] for item in left] == ["queue/mail/last~pinned"]
