"""The routes of the tab Cache: their progress, their end and their errors."""

import itertools

import pytest

from raftcache.client.requests.steps import Pause
from raftcache.gateway.live import cache
from raftcache.monitoring.inspection import topics
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Running


def scan(wire):
    wire.send(wire.head("GET", "/api/v1/browser/memory?prefix=a/"))
    assert wire.read().status == 200
    return wire.events()


def test_scans_report_progress_take_turns_and_end_with_their_clients(monkeypatch):
    begun = []

    def endless(prefix, on_progress):
        begun.append(prefix)
        on_progress({"scans": len(begun)})
        while True:
            yield Pause(0.01)

    monkeypatch.setattr(topics, "memory", endless)
    monkeypatch.setattr(cache, "PROGRESS_SECONDS", 0.01)
    with (
        FakeNode(lambda *_: {}) as node,
        Running([node.endpoint]) as running,
        running.connect() as second,
    ):
        with running.connect() as first:
            assert next(one.data for one in scan(first) if one.data) == {"scans": 1}
            waiting = scan(second)
            assert [one.data for one in itertools.islice(waiting, 3)] == [{}] * 3
            assert begun == [b"a/"]

        assert next(one.data for one in waiting if one.data) == {"scans": 2}


@pytest.mark.parametrize("topic", ["memory", "hot", "slow", "queues"])
def test_a_refusal_of_the_nodes_reaches_the_page(topic):
    with FakeNode(lambda *_: refusal("unsupported")) as node, Running([node.endpoint]) as running:
        if topic == "memory":
            with running.connect() as wire:
                *_, last = scan(wire)
            assert last.name == "error"
            message = last.data["message"]
        else:
            message, _ = running.ask("GET", f"/api/v1/browser/{topic}").error

    assert "no node can be inspected: n1" in message
