"""The examples in the protocol documentation get the documented replies."""

import json
import subprocess
import sys

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.world.calls import routing_id
from raftcache.node.interfaces import ADMIN_SOCKET, CLIENT_SOCKET
from raftcache.operations import ADMIN_OPS
from raftcache.protocol.schema import REQUEST_WIRES
from tests.support.protocol_page import PAGE, Example, SessionIds, differences, examples, text

NOT_SIMULATED = "fault_"
"""The simulated network has faults of its own; these examples go to real nodes only."""


@pytest.mark.slow
@pytest.mark.completeness
def test_every_example_is_answered_as_the_page_says() -> None:
    cluster = SimulatedCluster(1, CALM).up()
    cluster.elect()
    cluster.run_ms(3_000)  # by now all know which version all of them can read
    asked = [example for example in examples() if not example.op.startswith(NOT_SIMULATED)]

    ids = SessionIds()
    found = [difference for example in asked for difference in compare(cluster, example, ids)]

    assert found == []
    assert len(asked) >= 30, "the page's examples were found"


def integers(value: object) -> list[int]:
    if isinstance(value, dict | list):
        parts = value.values() if isinstance(value, dict) else value
        return [number for part in parts for number in integers(part)]
    return [value] if type(value) is int else []


def compare(cluster: SimulatedCluster, example: Example, ids: SessionIds) -> list[str]:
    """Send a request, and return how its reply differs from the documented one."""
    leader = cluster.elect()
    node = next(name for name in cluster.names if name != leader)
    body = json.dumps(ids.request_of(example)).encode()
    frames = [routing_id(len(cluster.calls) + 1), b"", body]
    call = cluster.send(node, frames, socket=ADMIN_SOCKET if example.admin else CLIENT_SOCKET)
    cluster.run_until(lambda: call.done)
    assert all(abs(number) < 2**53 for number in integers(call.reply)), "JavaScript is exact"
    reply = ids.as_shown(example, call.reply)
    return [f"{example.request}: {what}" for what in differences(example, reply)]


def test_example_comparison_detects_differences() -> None:
    shown = {"ok": True, "a": [{"value": "x"}], "term": 2, "any": "…"}
    example = Example({}, shown, admin=False, like=False)

    assert differences(example, {"ok": True, "a": [{"value": "x"}], "term": 9, "any": []}) == []
    for wrong in (
        {"ok": 1, "a": [{"value": "x"}], "term": 2, "any": 1},
        {"ok": True, "a": [{"value": "y"}], "term": 2, "any": 1},
        {"ok": True, "a": [], "term": 2, "any": 1},
        {"ok": True, "a": [{"value": "x"}], "term": "2", "any": 1},
        {"ok": True, "a": [{"value": "x"}], "term": 2, "any": 1, "more": 1},
        {"ok": True, "a": [{"value": "x", "more": 1}], "term": 2, "any": 1},
    ):
        assert len(differences(example, wrong)) == 1, wrong


@pytest.mark.completeness
def test_every_operation_and_every_field_is_on_the_page() -> None:
    page = text()

    shown = {example.op for example in examples() if not example.reply.get("error")}

    assert shown == set(REQUEST_WIRES)
    assert {example.op for example in examples() if example.admin} == ADMIN_OPS
    for name in sorted(ADMIN_OPS):
        assert f"`{name}`" in page
    for wire in REQUEST_WIRES.values():
        for name in wire.__struct_encode_fields__:
            assert f"`{name}`" in page or f"`{name}:" in page or name in {"rules", "learner"}


def test_protocol_imports_without_server_dependencies() -> None:
    program = """
import sys
sys.modules["sortedcontainers"] = None
import raftcache.protocol.requests, raftcache.protocol.replies
"""

    done = subprocess.run([sys.executable, "-c", program], cwd=PAGE.parents[1], check=False)

    assert done.returncode == 0
