"""Requests to nodes on other hosts: when they are repeated, and when nodes are looked up."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from orchestrator.admin.remote.access import RemoteAccess
from orchestrator.errors import OutcomeUnknown
from tests.orchestrator.admin.scripted import FOREVER_SECONDS
from tests.support.fake_node import FakeNode, Fields, Request, found


def answer(node: FakeNode, request: Request) -> Fields | None:
    """Answer as the only node of a cluster, and die on a write."""
    header = {"node": "n1", "term": 1, "leader": {"id": "n1", "client": node.endpoint}}
    match request["op"]:
        case "status":
            return {**header, "cluster": "c", "cluster_id": "0" * 32}
        case "members":
            only = {"id": "n1", "incarnation": 1, "role": "voter"}
            member = {**only, "client": node.endpoint, "peer": node.endpoint}
            return {**header, "members": [member], "configuration_index": 1}
        case "get":
            return {**header, **found(b"value")}
    node.die()
    return None


@pytest.fixture
def alone() -> Iterator[FakeNode]:
    with FakeNode(answer) as node:
        yield node


def test_write_is_unknown_if_its_node_dies(alone: FakeNode) -> None:
    with (
        closing(RemoteAccess([alone.endpoint], "").client(FOREVER_SECONDS)) as client,
        pytest.raises(OutcomeUnknown, match="n1 received the write but did not answer"),
    ):
        client.set(b"k", b"v")


def test_nodes_that_answer_are_not_looked_up_again(alone: FakeNode) -> None:
    with closing(RemoteAccess([alone.endpoint], "").client(FOREVER_SECONDS)) as client:
        for _ in range(3):
            assert client.get(b"k") == b"value"

    asked = [request["op"] for request in alone.requests]
    assert (asked.count("get"), asked.count("members")) == (3, 1)
