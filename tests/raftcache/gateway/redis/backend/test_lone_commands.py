"""The fast path that sends a single command without an asyncio task.

Such a command has the same ordering and the same errors as batched commands.
"""

import pytest

from raftcache.gateway.redis.backend.command_queue import CommandQueue
from raftcache.gateway.redis.connections import connection
from raftcache.gateway.redis.execution.pipeline import Pipeline
from tests.support.memory_node import MemoryNode
from tests.support.redis_cluster import is_write, mentions, read, send
from tests.support.redis_gateway import RedisGateway


@pytest.fixture
def node():
    with MemoryNode() as running:
        yield running


@pytest.fixture
def wire(node):
    with RedisGateway([node.endpoint]) as gateway, gateway.wire() as opened:
        assert opened.ask("SET", "a", "text") == b"+OK\r\n"
        yield opened


def test_a_lone_read_is_no_batch(node, wire):
    assert [wire.ask("GET", key) for key in "ab" * 5] == [b"$4\r\ntext\r\n", b"$-1\r\n"] * 5
    assert "get" in [request["op"] for request in node.requests]


def test_a_write_that_fails_has_the_error_of_redis(wire):
    assert wire.ask("INCR", "a") == b"-ERR value is not an integer or out of range\r\n"
    assert wire.ask("SET", "a", 1, "NX") == b"$-1\r\n"


def test_a_write_whose_result_was_dropped_says_that_it_was_applied(node, wire):
    def drop_results(request, reply):
        if request["op"] != "batch":
            return reply
        return {name: reply[name] for name in reply.keys() - {"results"}} | {"reply_dropped": True}

    node.edit = drop_results

    assert wire.ask("SET", "b", 1) == b"+OK\r\n"
    assert wire.ask("INCR", "b").startswith(b"-UNCERTAIN the write was applied")


@pytest.mark.parametrize("needs_task", [False, True])
@pytest.mark.parametrize(
    "fields", [{"strings": None}, {"errors": [{}]}, {"errors": [{"position": 0}]}]
)
def test_each_command_gets_an_error_for_a_malformed_reply(
    node, wire, monkeypatch, fields, needs_task
):
    if needs_task:
        monkeypatch.setattr(CommandQueue, "_send_now", lambda *_: False)
    node.edit = lambda request, reply: reply | fields if request["op"] == "get_many" else reply

    replies = wire.ask_all([["GET", "a"], ["GET", "b"]])

    assert [reply[:1] for reply in replies] == [b"-"] * 2
    assert wire.ask("GET", "a") == b"$4\r\ntext\r\n"


def test_later_writes_wait_for_a_lone_one(cluster):
    later = cluster.connect()
    cluster.delay(mentions("a"))
    send(cluster.wire, "INCR a")
    cluster.await_delayed()
    send(later, "INCR b")
    cluster.settle()
    assert cluster.connect().ask("DBSIZE") == b":0\r\n"

    cluster.recover()

    assert cluster.wire.read() == later.read() == b":1\r\n"


@pytest.mark.parametrize(
    ("code", "replies"), [("no_leader", [b"-UNAVAILABLE"] * 2), ("over_quota", [b"-OOM", b"+OK"])]
)
def test_a_failure_has_one_reply_and_only_an_outage_fails_the_next_command(cluster, code, replies):
    cluster.delay(is_write)
    cluster.refuse_until_deadline(mentions("a"), code)
    for text in ("INCR a", "SET b 1"):
        send(cluster.wire, text)
        cluster.settle()
    cluster.node.deliver_late()
    if code == "no_leader":
        cluster.await_answered(is_write)
        cluster.pass_deadlines()

    assert [reply.split()[0] for reply in read(cluster.wire, 2)] == replies
    assert cluster.wire.ask("ECHO", 1) == b"$1\r\n1\r\n"


def test_lone_commands_have_the_replies_and_effects_of_the_general_path(cluster, monkeypatch):
    texts = [
        *("GET a", "SET a text", "SET a 1 NX", "GET a", "INCR a", "INCR n", "EXPIRE n 900"),
        *("RPUSH l x y", "GET l", "LPOP l", "LPOP a", "DEL l", "EXISTS l", "GET", "PING"),
    ]

    def outcome():
        cluster.reset()
        return [cluster.wire.ask(*text.split()) for text in texts], {**cluster.store.values}

    def on_outcome(pipeline, outcome):
        pipeline._sent = [pipeline.steps[0]]
        pipeline._on_outcome(outcome)

    fast = outcome()
    monkeypatch.setattr(connection, "short_command", lambda _: None)
    monkeypatch.setattr(Pipeline, "_on_last", on_outcome)
    monkeypatch.setattr(CommandQueue, "_send_now", lambda *_: False)

    assert outcome() == fast
