"""The files, events and commands of the live page."""

import json
import os
import signal
import subprocess
import sys
import time

import msgspec
import pytest
import zmq

from raftcache.gateway.live.events import _History
from raftcache.gateway.live.logs import LogFollower
from raftcache.gateway.live.processes import process_state
from raftcache.gateway.live.recordings import NODES_MAX
from raftcache.gateway.settings import NodeAddress
from tests.raftcache.gateway.fake_command import BEARER, command_calls, routes
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

COMMAND = "/api/v1/command"
JUDGE = "/api/v1/events/judge"


@pytest.fixture
def running(tmp_path):
    """Return a gateway in front of two nodes, with a command that only notes its arguments."""
    with FakeNode(Store()) as one, FakeNode(Store()) as two:
        known = routes(tmp_path)
        with Running([one.endpoint, two.endpoint], node_routes=known) as running:
            yield running


def test_the_page_may_only_load_from_its_gateway_and_cannot_be_framed(gateway):
    page = gateway.ask("GET", "/")
    script = gateway.ask("GET", "/static/page.js")

    assert page.status == script.status == 200
    assert b"<script type=" in page.body
    assert script.headers["content-type"].startswith("text/javascript")
    policy = page.headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert b"http" not in page.body, "it names no other server"


def test_an_unchanged_file_is_not_sent_again(gateway):
    tag = gateway.ask("GET", "/static/page.css").headers["etag"]

    assert gateway.ask("GET", "/static/page.css", If_None_Match=tag).status == 304


@pytest.mark.parametrize("name", ["..%2Fsettings.py", "settings.py", "%2Fetc%2Fpasswd", ""])
def test_only_files_of_the_page_are_served(gateway, name):
    assert gateway.ask("GET", f"/static/{name}").status == 404


def test_a_command_gets_the_names_of_present_nodes(running, tmp_path):
    done = running.ask("POST", f"{COMMAND}/kill", b'{"nodes": ["n2"]}', **BEARER)
    split = running.ask("POST", f"{COMMAND}/partition", b'{"nodes": ["n2"]}', **BEARER)

    assert done.status == split.status == 200
    assert json.loads(done.body) == {"command": "bin/cluster kill n2"}
    assert json.loads(split.body) == {"command": "bin/cluster partition 'n2|n1'"}
    assert command_calls(tmp_path) == [["--json", "kill", "n2"], ["--json", "partition", "n2|n1"]]


def test_slow_and_lossy_apply_to_all_links_of_one_node_or_to_those_between_several(
    running, tmp_path
):
    running.ask("POST", f"{COMMAND}/slow", b'{"nodes": ["n2"]}', **BEARER)
    running.ask("POST", f"{COMMAND}/lossy", b'{"nodes": ["n1", "n2"]}', **BEARER)

    assert command_calls(tmp_path) == [
        ["--json", "link", "n2", "n1", "--delay", "50ms"],
        ["--json", "link", "n1,n2", "n1,n2", "--drop", "20%"],
    ]


@pytest.mark.parametrize(
    ("verb", "body", "status"),
    [
        ("kill", b'{"nodes": ["leader"]}', 404),
        ("kill", b'{"nodes": ["--state=x"]}', 404),
        ("kill", b'{"nodes": []}', 400),
        ("transfer", b'{"nodes": ["n1", "n2"]}', 400),
        ("partition", b'{"nodes": ["n1", "n2"]}', 400),
        ("kill", b"n1", 400),
        ("down", b"{}", 404),
    ],
)
def test_invalid_request_never_reaches_the_command(running, tmp_path, verb, body, status):
    assert running.ask("POST", f"{COMMAND}/{verb}", body, **BEARER).status == status
    assert command_calls(tmp_path) == []


def test_a_stream_continues_behind_the_last_event(gateway):
    assert gateway.ask("GET", "/api/v1/events", Last_Event_ID="x").status == 400
    history = _History()
    for data in (b"[1]", b"[2]", b"[3]"):
        history.add(data)
    first = history.after(0)[0]

    assert [frame.data for frame in history.after(first.number)] == [b"[2]", b"[3]"]


def test_an_event_of_another_form_does_not_end_the_stream(caplog):
    """A node of a later release may publish it."""
    with zmq.Context() as context, context.socket(zmq.XPUB) as publisher:
        publisher.bind("tcp://127.0.0.1:*")
        events = publisher.getsockopt_string(zmq.LAST_ENDPOINT)

        def publish(kind):
            event = {"t_ms": time.monotonic() * 1_000, "node": "n1", "kind": kind, "term": 1}
            publisher.send_multipart([b"raft", msgspec.msgpack.encode(event)])

        with FakeNode(Store()) as node:
            running = Running([node.endpoint])
            nodes = [NodeAddress("n1", node.endpoint, events)]
            running._settings = msgspec.structs.replace(running._settings, nodes=nodes)
            with running, running.connect() as wire:
                wire.send(wire.head("GET", "/api/v1/events"))
                assert {publisher.recv(), publisher.recv()} == {b"\x01raft", b"\x01live"}
                publish("status")  # without the fields of a status
                wait_until(lambda: "events are left out" in caplog.text, "it has been read")
                publish("ready")
                assert wire.read().status == 200
                for frame in wire.events():
                    if any(event["kind"] == "ready" for event in frame.data):
                        break


def test_a_recording_of_node_events_gets_verdicts_history_and_elections(gateway):
    def role(t_ms, node, role, term, **fields):
        return {"t_ms": t_ms, "kind": "role", "node": node, "role": role, "term": term, **fields}

    events = [
        role(1, "n1", "leader", 1, votes=["n1", "n2"]),
        role(2, "n2", "follower", 1, leader="n1"),
        role(3, "n3", "follower", 1, leader="n1"),
        {"t_ms": 5_000, "kind": "process", "node": "n1", "state": "ended"},
        role(5_010, "n2", "leader", 2, votes=["n2", "n3"]),
        role(5_011, "n3", "follower", 2, leader="n2"),
    ]

    judged = json.loads(gateway.ask("POST", JUDGE, json.dumps(events[::-1]).encode()).body)

    verdicts = {one["t_ms"]: one["verdict"] for one in judged if one["kind"] == "health"}
    assert [verdicts[at] for at in (3, 5_000, 5_011)] == ["ok", "no leader", "degraded"]
    assert [one["nodes"] for one in judged if one.get("what") == "down"] == [["n1"]]
    assert [one["node"] for one in judged if one["kind"] == "election"] == ["n1", "n2"]


def test_a_recording_that_names_no_leader_has_an_unknown_verdict(gateway):
    events = [{"t_ms": 1, "kind": "commit", "node": f"n{n}", "term": 1, "index": 9} for n in (1, 2)]

    judged = json.loads(gateway.ask("POST", JUDGE, json.dumps(events).encode()).body)

    assert {one["verdict"] for one in judged} == {"unknown"}
    assert [node["condition"] for node in judged[-1]["nodes"]] == ["unknown", "unknown"]


@pytest.mark.parametrize(
    "events",
    [
        {},
        [{}],
        [{"t_ms": "soon", "kind": "role"}],
        [{"t_ms": 1, "kind": "members", "nodes": 3}],
        [{"t_ms": 1, "kind": "ready", "node": f"n{number}"} for number in range(NODES_MAX + 1)],
    ],
    ids=["no list", "no fields", "no time", "no members", "too many nodes"],
)
def test_judge_route_refuses_an_invalid_recording(gateway, events):
    assert gateway.ask("POST", JUDGE, json.dumps(events).encode()).status == 400


def test_log_lines_are_read_once_also_after_a_rotation(tmp_path):
    log = tmp_path / "n1.log"
    follower = LogFollower("n1", str(log))
    assert list(follower.new_events()) == []
    log.write_text("2026-01-02 03:04:05,678 INFO one\n2026-01-02 03:04:05,679 INFO tw")

    first = list(follower.new_events())
    with log.open("a") as file:
        file.write("o\n")
    second = list(follower.new_events())
    log.rename(tmp_path / "n1.log.1")
    log.write_text("  without a time\n")
    third = list(follower.new_events())

    assert [event["line"] for event in [*first, *second, *third]] == [
        "INFO one",
        "INFO two",
        "  without a time",
    ]
    assert second[0]["t_ms"] - first[0]["t_ms"] == pytest.approx(1, abs=0.9)
    assert list(follower.new_events()) == []


def test_the_state_of_a_process_is_that_of_the_kernel():
    process = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)
    assert process_state(process.pid).state == "running"
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    assert process_state(process.pid).state == "paused"

    process.kill()
    process.communicate()

    assert process_state(process.pid).state == "ended"


@needs_linux  # elsewhere, psutil does not show that a process has begun to exit
def test_a_process_has_ended_as_soon_as_its_connections_are_closed():
    """Followers notice the closed connections, so the process must not be shown as running."""
    for _ in range(50):
        with subprocess.Popen(["sleep", "600"], stdout=subprocess.PIPE) as process:
            process.kill()
            process.stdout.read()

            assert process_state(process.pid).state == "ended"
