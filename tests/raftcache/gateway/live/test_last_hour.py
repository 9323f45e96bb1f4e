"""The samples that the gateway takes while no page is open."""

import os
import subprocess
import sys
from unittest.mock import Mock

import msgspec
import pytest

from raftcache.gateway.live.last_hour import KEPT_MS, RECHECK_SECONDS, SAMPLE_SECONDS, LastHour
from raftcache.gateway.settings import NodeAddress
from raftcache.metrics import BOUNDS_SECONDS

NAMES = ("n1", "n2", "n3")
LISTS = [{"database": number, "type": "list", "elements": 4, "longest": 3} for number in (14, 15)]


def recorder(*, is_remote=False):
    nodes = [NodeAddress(name, "") for name in NAMES]
    return LastHour(Mock(nodes=nodes, settings=Mock(is_remote=is_remote)), Mock())


def replies(at_ms, leader="n1", term=1):
    """Return what the nodes report if the leader executes 100 writes per second."""

    def reply(name):
        writes = at_ms // 10 if name == leader else 0
        latency = {"counts": [writes] + [0] * len(BOUNDS_SECONDS), "sum_seconds": 0}
        return {
            "role": "leader" if name == leader else "follower",
            "leader": {"id": leader},
            "term": term,
            "caught_up": True,
            "voters": list(NAMES),
            "pid": os.getpid(),
            "uptime_ms": at_ms,
            "sizes": {"bytes": 10, "bytes_max": 40},
            "jobs": {"waiting": 3, "delayed": 0, "claimed": 0, "failed": 1, "collections": LISTS},
            "metrics": {"requests": [["set", "ok", writes]], "latency": latency},
        }

    return {name: reply(name) for name in NAMES}


def events_of(hour, kind):
    events = [msgspec.json.decode(event) for event in hour.events]
    return [event for event in events if event["kind"] == kind]


def test_samples_have_the_load_and_the_leader():
    hour = recorder()

    hour.add(0, replies(0))
    hour.add(5_000, replies(5_000))
    hour.add(10_000, replies(10_000, "n2", 2))

    load = events_of(hour, "load")[1]
    assert (load["writes"], load["cache_bytes"], load["cache_bytes_max"]) == (100, 10, 40)
    assert load["p99_ms"] > 0
    assert (load["waiting_jobs"], load["failed_jobs"], load["list_elements"]) == (3, 1, 8)
    leaders = [(event["leader"], event["term"]) for event in events_of(hour, "health")]
    assert leaders == [("n1", 1), ("n1", 1), ("n2", 2)]


def test_a_sample_during_an_election_does_not_stand_for_the_whole_interval():
    hour = recorder()
    pauses = []

    for at_ms, leader in enumerate(["n1", "nobody", "nobody", "n2"]):
        hour.add(at_ms, replies(at_ms, leader))
        pauses.append(hour.next_seconds)

    assert pauses == [SAMPLE_SECONDS, RECHECK_SECONDS, SAMPLE_SECONDS, SAMPLE_SECONDS]


def test_exactly_one_hour_is_kept():
    hour = recorder()

    for at_ms in (0, 1, KEPT_MS + 1):
        hour.add(at_ms, replies(at_ms))

    for kind in ("health", "load"):
        assert [event["t_ms"] for event in events_of(hour, kind)] == [1, KEPT_MS + 1]


@pytest.mark.parametrize(
    ("is_remote", "states"), [(False, ["silent", "down"]), (True, ["unreachable"] * 2)]
)
def test_a_node_is_only_called_down_if_its_process_has_ended(is_remote, states):
    hour = recorder(is_remote=is_remote)
    with subprocess.Popen([sys.executable, "-S", "-c", ""]) as ended:
        first = replies(0)
        first["n3"]["pid"] = ended.pid
    hour.add(0, first)

    hour.add(5_000, {**replies(5_000), "n2": None, "n3": None})

    assert [node["state"] for node in events_of(hour, "health")[-1]["nodes"][1:]] == states
