"""A gateway for standalone nodes asks them for the members of their cluster."""

import asyncio

import pytest

from raftcache.client import Unreachable
from raftcache.gateway.main import follow_members
from raftcache.gateway.settings import NodeAddress


def test_the_log_says_once_why_no_node_answers(monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.setattr("raftcache.gateway.main.CHECK_SECONDS", 0)
    refused = Unreachable("the node may require a credential")
    nodes = [NodeAddress("n1", "tcp://n1.example:7400")]
    answers = iter([refused, refused, nodes, refused, nodes, nodes])

    class Nodes:
        use_nodes = staticmethod(lambda _: None)

        async def members(self):
            answer = next(answers, None)
            if answer is None:
                raise asyncio.CancelledError
            if answer is refused:
                raise refused
            return answer

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(follow_members(Nodes()))

    assert caplog.messages == [
        *("the node may require a credential", "the nodes are now n1"),
        *("the node may require a credential", "a node answers again"),
    ]
