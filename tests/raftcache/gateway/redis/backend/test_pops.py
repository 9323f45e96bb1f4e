"""If the reply cache is full, pops are retried and keep their order on each connection."""

from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from raftcache.store.apply import elements
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway, command

SIZE = 1_000
COUNT = 40
TIMEOUT = {"ok": False, "error": "timeout", "message": "timed out", "applied": "unknown"}


@pytest.fixture
def node(monkeypatch):
    """Return a node whose replies and reply cache are limited to a few elements."""
    monkeypatch.setattr(elements, "BATCH_BYTES_MAX", 3 * SIZE)
    monkeypatch.setattr(elements, "RESULT_BYTES_MAX", 5 * SIZE)
    with MemoryNode() as running:
        sessions = running.store.keyspace.sessions
        sessions.limits = replace(sessions.limits, element_bytes=2 * SIZE)
        yield running


@pytest.fixture
def gateway(node):
    with RedisGateway([node.endpoint]) as running:
        with running.wire() as wire:
            wire.ask("RPUSH", "list", *map(element, range(COUNT)))
        yield running


def element(number):
    return b"%0*d" % (SIZE, number)


def bulk(number):
    return b"$%d\r\n%b\r\n" % (SIZE, element(number))


def lose_first_replies(node):
    seen = set()

    def time_out_once(request, reply):
        number = request.get("seq")
        is_new = number is not None and number not in seen
        seen.add(number)
        return TIMEOUT if is_new else reply

    node.edit = time_out_once


def test_a_pipeline_keeps_its_order(node, gateway):
    lose_first_replies(node)
    with gateway.wire() as wire:
        replies = wire.ask_all([["LPOP", "list"], ["INCR", "n"]] * COUNT)

    assert replies[::2] == list(map(bulk, range(COUNT)))
    assert replies[1::2] == [b":%d\r\n" % (number + 1) for number in range(COUNT)]
    assert len({request["seq"] for request in node.requests if "seq" in request}) < COUNT


@pytest.mark.parametrize("in_multi", [False, True])
def test_each_connection_gets_its_element(node, gateway, in_multi):
    lose_first_replies(node)
    words = [["MULTI"], ["LPOP", "list"], ["EXEC"]] if in_multi else [["LPOP", "list"]]
    with ExitStack() as stack:
        wires = [stack.enter_context(gateway.wire()) for _ in range(COUNT)]
        for wire in wires:
            wire.send(b"".join(command(*arguments) for arguments in words))
        replies = [[wire.read() for _ in words][-1].removeprefix(b"*1\r\n") for wire in wires]

    assert sorted(replies) == list(map(bulk, range(COUNT)))


def test_a_refused_request_is_repeated_with_a_new_number(node, gateway):
    refused = []

    def refuse_three(request):
        if "seq" not in request or len(refused) == 3 or request["seq"] in refused:
            return None
        refused.append(request["seq"])
        return {"ok": False, "error": "results_full", "message": "full", "applied": "no"}

    node.store.refuse = refuse_three
    with gateway.wire() as wire:
        assert [wire.ask("LPOP", "list") for _ in range(2)] == [bulk(0), bulk(1)]
    assert len(refused) == 3
