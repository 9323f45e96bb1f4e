"""The limits of replies bound a whole command, and never lose the data that it has removed."""

import io
import socket

import pytest

from raftcache.errors import OutcomeUnknown, Overloaded
from raftcache.gateway.redis.chunking import atomic, element_reads
from raftcache.gateway.redis.connections import total_memory
from raftcache.gateway.redis.connections.connection import Connection
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.redis_gateway import command, intercept_requests
from tests.support.waiting import wait_until

from .comparison import parsed

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
COUNT = ELEMENTS_MAX + 5
POPS = {
    "LPOP k 20000": "LLEN",
    "LMPOP 2 none k RIGHT COUNT 20000": "LLEN",
    "BLMPOP 0 2 none k LEFT COUNT 20000": "LLEN",
    "ZPOPMAX k 20000": "ZCARD",
    "BZMPOP 0 1 k MIN COUNT 20000": "ZCARD",
    "SPOP k 20000": "SCARD",
}


def fill(wire, length_command):
    items = [f"item{number}" for number in range(COUNT)]
    if length_command == "ZCARD":
        items = [part for item in items for part in (0, item)]
    wire.ask({"LLEN": "RPUSH", "ZCARD": "ZADD", "SCARD": "SADD"}[length_command], "k", *items)


@pytest.mark.parametrize("error", [Overloaded, OutcomeUnknown])
@pytest.mark.parametrize("pop", POPS)
def test_an_interrupted_pop_removes_nothing(wire, monkeypatch, pop, error):
    fill(wire, POPS[pop])
    staged = []

    async def fail_the_second_chunk(request):
        if request.fields.get("step") != "execute":
            return await request.send()
        if staged:
            if error is OutcomeUnknown:
                await request.send()
            raise error("a fault")
        reply = await request.send()
        staged.extend(result for result in reply["results"] if result["ok"])
        return reply

    intercept_requests(monkeypatch, fail_the_second_chunk)

    assert wire.ask(*pop.split()).startswith(b"-UNAVAILABLE")
    assert wire.ask(POPS[pop], "k") == b":%d\r\n" % COUNT


@pytest.mark.parametrize("pop", POPS)
def test_a_pop_beyond_the_limit_of_a_reply_removes_nothing(wire, monkeypatch, pop):
    fill(wire, POPS[pop])
    size = sum(len(f"item{number}") for number in range(COUNT))

    monkeypatch.setattr(atomic, "ELEMENT_REPLY_BYTES_MAX", size - 1)
    assert wire.ask(*pop.split()).startswith(b"-ERR the reply would exceed")
    monkeypatch.setattr(atomic, "ELEMENT_REPLY_BYTES_MAX", size)
    assert wire.ask(*pop.split()).count(b"item") == COUNT


@pytest.mark.parametrize(
    "commands",
    [
        ["LPOP k 7"],
        ["MULTI", "LRANGE k 0 -1", "DEL k", "EXEC"],
        ["EVAL return(redis.call('lpop','k',7)) 0"],
    ],
    ids=["pop", "transaction", "script"],
)
def test_a_lack_of_memory_refuses_pops_and_keeps_unread_elements(
    gateway, wire, monkeypatch, commands
):
    wire.ask("RPUSH", "k", *[b"x" * MIB] * 7)
    monkeypatch.setattr(total_memory, "CONNECTIONS_BYTES_MAX", MIB // 2)
    monkeypatch.setattr(total_memory, "REMOVED_BYTES_MAX", MIB // 2)
    with gateway.wire() as busy:
        busy.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
        busy.send(b"".join(command(*line.split()) for line in commands))

        wait_until(
            lambda: b"unread: try again later; nothing was changed" in wire.ask("LPOP", "other")
        )

        assert sum(busy.read().count(b"x") for _ in commands) == 7 * MIB
        assert wire.ask("LPOP", "other") == b"$-1\r\n"


@pytest.mark.parametrize(
    ("text", "is_protected"),
    [
        ("GETSET k new", True),
        ("SET k new GET", True),
        ("SET k new XX get EX 100", True),
        ("SET k new EX 100", False),
        ("SET k GET", False),
    ],
)
def test_a_write_protects_its_reply_if_it_returns_the_old_value(
    wire, monkeypatch, text, is_protected
):
    def refuse(_connection):
        raise ReplyError("ERR too many unread replies")

    wire.ask("SET", "k", "old")
    monkeypatch.setattr(Connection, "protect_reply", refuse)

    assert wire.ask(*text.split()).startswith(b"-ERR too many") == is_protected
    assert (b"old" in wire.ask("GET", "k")) == is_protected


@pytest.mark.parametrize("options", [[], ["BLOCK", 0]])
def test_the_limit_of_xread_is_for_all_its_streams(wire, monkeypatch, options):
    monkeypatch.setattr(element_reads, "ELEMENT_REPLY_BYTES_MAX", 6 * MIB)
    wire.ask("XADD", "s", "*", "f", b"x" * 1_000_000)

    def read(count):
        return wire.ask("XREAD", *options, "STREAMS", *["s"] * count, *[0] * count)

    assert read(6).count(b"x") == 6_000_000
    assert read(7).startswith(b"-ERR the reply would exceed 6 MiB")


@pytest.mark.parametrize(
    ("count", "size", "returned"), [(128, 64, 128), (129, 64, 5), (72, 65, 5), (40, 500_000, 5)]
)
def test_the_first_page_of_a_scan_is_whole_only_for_few_short_elements(wire, count, size, returned):
    wire.ask_all([["HSET", "h", f"{number:064}", b"x" * size] for number in range(count)])
    scan = ["HSCAN", "h", 0, "COUNT", 5]
    script = ["EVAL", "return redis.call(unpack(ARGV))", 0, *scan]

    replies = wire.ask_all([scan, script, ["MULTI"], scan, ["INCR", "n"], ["EXEC"]])

    alone, in_script, *_, transaction = (parsed(io.BytesIO(reply)) for reply in replies)
    assert [len(page[2]) // 2 for page in (alone, in_script, transaction[1])] == [returned] * 3
