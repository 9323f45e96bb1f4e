"""Events of real nodes: no effect is listed before its cause, nor has an earlier time."""

import contextlib
import http.client
import json
import threading
import time

import pytest

from orchestrator.hosting.cluster import Cluster
from tests.support.causes import assert_causes_come_first
from tests.support.shell import SMALL_LOG
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\nnodes: 3\ngateway: {http: auto}\nchaos: {enabled: true}\n"
COMMANDS = [
    ["kill", "leader"],
    ["start"],
    ["pause", "leader"],
    ["resume"],
    ["isolate", "leader"],
    ["heal"],
    ["transfer"],
    ["restart", "one-follower"],
    ["add"],
    ["remove", "--by-name", "n4"],
    ["stop", "leader"],
]
REGULAR = {"state", "status", "messages", "log", "commit", "slow_turn", "election", "history"}
"""`election` and `history` also describe the past."""
EXPECTED = {"leader_gone", "leader_lost", "fault_set", "transfer", "member_change"}


def test_causes_come_before_their_effects(shell):
    (shell.folder / "cluster.yaml").write_text(YAML)
    shell.document("up")
    live, printed, is_over = [], [], threading.Event()
    port = int(Cluster.at(shell.folder / "cluster.yaml").state.gateway.rpartition(":")[2])
    page = threading.Thread(target=follow, args=(port, live, is_over), daemon=True)
    page.start()
    with shell.running("events", "-f", "--all", "--json") as command:
        threading.Thread(target=printed.extend, args=(command.stdout,), daemon=True).start()
        wait_until(lambda: hears_all(live, "status"), "the page is connected")
        wait_until(
            lambda: shell("set", "a", "b") and hears_all(parsed(printed), "commit"),
            "`events` is connected",
            pause_s=0.2,
        )
        before = len(live)

        for arguments in COMMANDS:
            assert shell(*arguments)[0] == 0, arguments
        ended_ms = time.monotonic() * 1_000
        wait_until(lambda: live[-1]["t_ms"] > ended_ms, "the page has all events")
    is_over.set()
    page.join()

    for events in (live[before:], parsed(printed)):
        irregular = [one for one in events if one["kind"] not in REGULAR]
        assert {one["kind"] for one in irregular} >= EXPECTED
        assert_causes_come_first(irregular, with_processes=events[0] is live[before])


def follow(port, events, is_over):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    with contextlib.closing(connection):
        connection.request("GET", "/api/v1/events")
        for line in connection.getresponse():
            if line.startswith(b"data:"):
                events += json.loads(line.removeprefix(b"data:"))
            if is_over.is_set():
                return


def hears_all(events, kind):
    return {one["node"] for one in events if one["kind"] == kind} >= {"n1", "n2", "n3"}


def parsed(lines):
    """Return the events of complete lines."""
    return [json.loads(line) for line in lines if line.endswith("\n")]
