"""Pipelined commands share commits, and fail together only during an outage."""

import asyncio
import random

import pytest

from raftcache import errors
from raftcache.gateway.redis.backend.quorum import Quorum
from raftcache.gateway.redis.connections import connection
from raftcache.gateway.redis.execution import mixed, pipeline
from tests.support.redis_cluster import (
    is_write,
)
from tests.support.redis_gateway import Wire, command, intercept_requests

MIB = 1024 * 1024


@pytest.fixture
def commits(wire, monkeypatch):
    """Return a list that records the gateway's write requests."""
    sent = []

    async def note(request):
        if request.writes:
            sent.append(request)
        return await request.send()

    intercept_requests(monkeypatch, note)
    return sent


def random_commands(chance):
    key, other = (f"key:{chance.randrange(8)}" for _ in range(2))
    value = chance.randrange(100)
    return chance.choice(
        [
            *([[name, key]] for name in ("GET", "INCR", "GETDEL", "EXISTS", "DEL", "STRLEN")),
            *([["SET", key, value, *flags]] for flags in ([], ["NX"], ["GET"], ["EX", 999])),
            *([["MGET", key, other]], [["EXPIRE", key, 999]], [["ECHO", value]], [["NOTHING"]]),
            [["MULTI"], ["GET", key], ["SET", other, value, "XX"], ["EXEC"]],
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_commands_of_any_kind_share_commits(wire, commits, real_redis, seed):
    chance = random.Random(seed)
    commands = [words for _ in range(200) for words in random_commands(chance)]

    with Wire(real_redis) as real:
        real.ask("FLUSHALL")
        assert wire.ask_all(commands) == real.ask_all(commands)
    assert len(commits) <= 3


@pytest.mark.parametrize("grow", [["SET", "a", bytes(MIB)], ["SETRANGE", "a", MIB - 1, "\0"], None])
def test_large_values_are_read_between_writes(wire, grow):
    wire.ask("SET", "b", bytes(MIB))
    commands = [grow or ["COPY", "b", "a"], *[["GET", "a"], ["INCR", "n"]] * 6, ["DEL", "a"]]

    replies = wire.ask_all(commands)

    assert replies[1:-1:2] == [b"$%d\r\n%b\r\n" % (MIB, bytes(MIB))] * 6
    assert replies[2::2] == [b":%d\r\n" % count for count in range(1, 7)]


@pytest.mark.slow
def test_a_value_may_grow_after_it_was_measured(cluster):
    wire = cluster.wire
    cluster.before(is_write, {"op": "set", "key": b"redis/0/a", "value": bytes(MIB)})

    replies = wire.ask_all([["INCR", "n"], ["GET", "a"]] * 7)

    assert replies[::2] == [b":%d\r\n" % count for count in range(1, 8)]
    assert replies[1::2] == [b"$%d\r\n%b\r\n" % (MIB, bytes(MIB))] * 7


@pytest.mark.parametrize(
    "words", [["INCR", "n"], ["EVAL", "return redis.call('incr', KEYS[1])", 1, "n"]]
)
def test_only_commands_that_have_arrived_fail_after_an_outage(wire, monkeypatch, words):
    wire.ask(*words)
    failures, later, finish = (
        [errors.NoLeader("none")],
        [command(*words)],
        pipeline.Pipeline._finish,
    )

    async def fail_once(request):
        if failures and request.op in ("batch", "group"):
            await asyncio.sleep(0)
            raise failures.pop()
        return await request.send()

    def send_at_the_first_reply(self, replies):
        if later:
            wire.send(later.pop())
        finish(self, replies)

    intercept_requests(monkeypatch, fail_once)
    # Make each error reply take one iteration of the event loop.
    monkeypatch.setattr(connection, "OPERATIONS_MAX", 1)
    monkeypatch.setattr(pipeline.Pipeline, "_finish", send_at_the_first_reply)

    replies = wire.ask_all([words, ["DBSIZE"]] * 50)

    assert all(reply.startswith(b"-UNAVAILABLE") for reply in replies)
    assert wire.read() == b":2\r\n"


def test_commands_share_commits_again_after_an_outage(wire, monkeypatch):
    failures = [errors.NoLeader("none")]
    writes = []

    async def fail_once(request):
        if failures and request.op in ("batch", "group"):
            raise failures.pop()
        if request.writes:
            writes.append(request)
        return await request.send()

    intercept_requests(monkeypatch, fail_once)
    commands = [["INCR", "n"], ["GET", "n"]] * 100
    assert wire.ask_all(commands)[0].startswith(b"-UNAVAILABLE")
    writes.clear()

    assert wire.ask_all(commands)[-1] == b"$3\r\n100\r\n"
    assert len(writes) <= 15


def test_commands_share_commits_again_after_a_large_value(wire, commits):
    wire.ask("SET", "large", bytes(mixed.SHARED_COMMIT_READ_BYTES_MAX))
    wire.ask_all([["INCR", "n"], ["GET", "n"], ["INCR", "n"], ["GET", "large"], ["INCR", "n"]])
    commits.clear()

    replies = wire.ask_all([["INCR", "n"], *[["GET", "n"]] * 9] * 50)

    assert replies[-1] == b"$2\r\n53\r\n"
    assert len(commits) <= 15


def test_a_busy_key_between_writes_leaves_one_commit(cluster):
    wire = cluster.wire
    cluster.before(is_write, {"op": "set", "key": b"redis/0/busy", "value": b"other"})

    replies = wire.ask_all([["INCR", "n"], ["GET", "busy"]] * 50)

    assert replies[-2:] == [b":50\r\n", b"$5\r\nother\r\n"]
    assert len(cluster.writes) <= 3


def test_large_collections_are_read_between_writes(wire):
    element = bytes(MIB)
    wire.ask_all([["RPUSH", "a", element]] * 3)

    replies = wire.ask_all([["INCR", "n"], ["LRANGE", "a", 0, -1]] * 7 + [["DEL", "a"]])

    assert set(replies[1::2]) == {b"*3\r\n" + b"$%d\r\n%b\r\n" % (MIB, element) * 3}


@pytest.mark.parametrize("words", [["PING"], ["INFO"], ["SCAN", 0]], ids=lambda words: words[0])
def test_a_command_that_is_skipped_in_an_outage_aborts_its_transaction(wire, monkeypatch, words):
    failures = [errors.NoLeader("none")]

    async def fail_once(request):
        if failures and request.op == "get":
            raise failures.pop()
        return await request.send()

    intercept_requests(monkeypatch, fail_once)
    monkeypatch.setattr(Quorum, "has_just_answered", False)

    replies = wire.ask_all([["GET", "a"], ["MULTI"], ["SET", "a", 1], words])

    assert replies[-1].startswith(b"-UNAVAILABLE")
    assert wire.ask("EXEC").startswith(b"-EXECABORT")
    assert wire.ask("EXISTS", "a") == b":0\r\n"
