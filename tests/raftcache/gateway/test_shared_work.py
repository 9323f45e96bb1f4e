"""Connections that share requests get their own results, and all waiting connections are woken."""

from contextlib import ExitStack

import pytest

from tests.support.clients import connected
from tests.support.key_events import KEY_EVENTS
from tests.support.lost_requests import LossyNode
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import wait_until


@pytest.fixture
def node():
    with LossyNode() as running:
        yield running


@pytest.mark.parametrize("position", [0, 1])
def test_each_connection_learns_what_has_become_of_its_write(node, position):
    with RedisGateway([node.endpoint], timeout_ms=300) as gateway, ExitStack() as stack:
        wires = [stack.enter_context(gateway.wire()) for _ in range(10)]
        wait_until(lambda: wires[0].ask("DEL", "a") == b":0\r\n")
        node.lose_request(position)

        for number, wire in enumerate(wires):
            wire.send(command("INCR", number))
        replies = [wire.read().split()[0] for wire in wires]
        before = node.contents()
        node.deliver_late()

        for number, reply in enumerate(replies):
            stored = (b"redis/0/%d" % number, b"1", False)
            assert reply in {b":1", b"-UNAVAILABLE", b"-UNCERTAIN"}
            assert reply != b":1" or stored in before
            assert reply != b"-UNAVAILABLE" or stored not in node.contents()


@pytest.mark.parametrize("event", KEY_EVENTS, ids=str)
def test_all_open_streams_and_watched_keys_see_a_change(node, event):
    with (
        connected("sync", node) as client,
        RedisGateway([node.endpoint]) as gateway,
        gateway.wire() as transaction,
        gateway.connect() as first,
        gateway.connect() as second,
    ):
        writer = client.wrap(client.namespace("redis/0/"))
        writer.close = client.close
        event.prepare(writer)
        assert transaction.ask("WATCH", "a") == b"+OK\r\n"
        for stream in (first, second):
            assert stream.ask("GET", "/api/v1/watch?prefix=redis/0/a").status == 200

        event.cause(writer)

        for stream in (first, second):
            assert any(sent.data.get("key") == "redis/0/a" for sent in stream.events())
        wait_until(lambda: node.ask("get", key=b"redis/0/a")["value"] == event.value)
        assert transaction.ask_all([["MULTI"], ["SET", "c", 1], ["EXEC"]])[-1] == b"*-1\r\n"
