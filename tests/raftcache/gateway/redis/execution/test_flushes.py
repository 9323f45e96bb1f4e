"""A flush of more keys than one request can delete."""

import asyncio
import threading
from types import SimpleNamespace

import pytest
import redis

from raftcache import Client, errors
from raftcache.client.requests import clearing
from raftcache.common.formats.job_keys import COUNTER
from raftcache.gateway.redis.commands import listing
from raftcache.store import machine
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway, command, intercept_requests
from tests.support.waiting import BOUND_S, async_wait_until, wait_until

OK = b"+OK\r\n"
OLD = {b"old:%02d" % number: b"41" for number in range(30)}


@pytest.fixture
def node(monkeypatch):
    """Return a node that can delete at most 10 keys in one range deletion."""
    monkeypatch.setattr(machine, "DELETED_MAX", 10)
    monkeypatch.setattr(machine, "FREED_MAX", 1)
    with MemoryNode() as running:
        yield running


@pytest.fixture
def native(node):
    with Client([node.endpoint], timeout=BOUND_S) as client:
        client.session()
        database = client.namespace("redis/0/")
        database.set_many(OLD)
        yield database


@pytest.fixture
def in_parts(native, monkeypatch):
    """Add more keys of work queues than a flush may delete, so it runs in chunks of 4 keys."""
    monkeypatch.setattr(clearing, "PAGE_KEYS", 4)
    native.set_many({b"queue%d%b" % (number, COUNTER): b"1" for number in range(11)})


@pytest.fixture(params=["at once", "in parts"])
def both_ways(request):
    if request.param == "in parts":
        request.getfixturevalue("in_parts")


@pytest.fixture
def control(monkeypatch):
    """Return an object through which a test delays the gateway's requests or makes them fail.

    A request waits while ``holds(op, fields)`` is true. It then fails if ``fails(op, fields)``
    returns an error.
    """
    found = SimpleNamespace(holds=lambda *_: False, fails=lambda *_: None, held=threading.Event())

    async def controlled(request):
        op, fields = request.op, request.fields
        if found.holds(op, fields):
            found.held.set()
            await async_wait_until(lambda: not found.holds(op, fields))
        if error := found.fails(op, fields):
            await asyncio.sleep(0)
            raise error
        return await request.send()

    found.release = lambda: setattr(found, "holds", lambda *_: False)
    intercept_requests(monkeypatch, controlled)
    return found


@pytest.fixture
def gateway(node, native, control):
    with RedisGateway([node.endpoint]) as running:
        yield running
        control.release()


@pytest.fixture
def r(gateway):
    with redis.Redis.from_url(gateway.redis_url, socket_timeout=BOUND_S) as client:
        yield client


def has_operation(name):
    return lambda _, fields: any(
        one["op"] == name for one in (*fields.get("do", ()), *fields.get("ops", ()))
    )


def give_up(gateway, control, *arguments):
    """Send a command, and disconnect as soon as one of its requests is delayed."""
    control.held.clear()
    with gateway.wire() as wire:
        wire.send(command(*arguments))
        assert control.held.wait(BOUND_S)


def finish(control, native, expected):
    control.release()
    wait_until(lambda: native.get_many([*OLD, *expected]) == expected)


@pytest.mark.usefixtures("both_ways")
@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL", "FLUSHDB ASYNC"])
def test_later_commands_see_no_old_key_but_bound_ones(gateway, native, r, flush):
    native.set_many({"a~pinned": b"", "old:00": b""})
    native.set("old:00", b"bound", bind=True)
    with gateway.wire() as wire:
        wire.ask_all([["SELECT", 1], ["SET", "other", 1], ["SELECT", 0]])
        commands = [["SET", "a", 1], flush.split(), ["INCR", "old:29"], ["GET", "old:28"]]
        assert wire.ask_all(commands) == [OK, OK, b":1\r\n", b"$-1\r\n"]
        other = wire.ask_all([["SELECT", 1], ["DBSIZE"]])[1]

    assert other == (b":0\r\n" if flush == "FLUSHALL" else b":1\r\n")
    assert (r.keys(), r.dbsize()) == ([b"old:00", b"old:29"], 2)
    assert native.get_many(OLD) == {b"old:00": b"bound", b"old:29": b"1"}


def test_a_flush_is_one_request_and_one_revision(control, native, r):
    before = native.range("").at_rev
    requests = []
    control.fails = lambda op, _fields: requests.append(op)

    assert r.flushall()

    page = native.range("")
    assert (requests, page.items, page.at_rev) == (["group"], (), before + 1)


def test_keys_lists_no_part_of_a_database_that_is_flushed_meanwhile(
    gateway, control, native, monkeypatch
):
    monkeypatch.setattr(listing, "RANGE_LIMIT_MAX", 4)
    control.holds = lambda _op, fields: "after" in fields

    with gateway.wire() as wire:
        wire.send(command("KEYS", "*"))
        assert control.held.wait(BOUND_S)
        assert native.clear() == len(OLD)
        native.set("new", b"")
        control.release()
        assert wire.read() == b"*1\r\n$3\r\nnew\r\n"


@pytest.mark.usefixtures("both_ways")
def test_only_a_watch_from_before_the_flush_fails(gateway, r):
    with gateway.wire() as before, gateway.wire() as after:
        assert before.ask("WATCH", "old:29") == OK
        assert r.flushdb()
        assert after.ask("WATCH", "old:28") == OK

        assert before.ask_all([["MULTI"], ["EXEC"]])[1] == b"*-1\r\n"
        assert after.ask_all([["FLUSHDB"], ["MULTI"], ["EXEC"]])[2] == b"*0\r\n"


@pytest.mark.usefixtures("in_parts")
def test_parts_go_on_without_the_client_and_spare_later_writes(gateway, control, native, r):
    control.holds = has_operation("delete")
    give_up(gateway, control, "FLUSHDB")

    later = {b"old:00": b"listed", b"old:29": b"not listed", b"z": b"new"}
    assert r.mset(later)

    finish(control, native, later)


@pytest.mark.usefixtures("in_parts")
def test_an_interrupted_flush_in_parts_says_so(gateway, control):
    control.fails = lambda _op, fields: "after" in fields and errors.NoLeader("none")

    with gateway.wire() as wire:
        assert wire.ask("FLUSHDB").startswith(b"-UNCERTAIN the command was interrupted")
        control.fails = lambda *_: None
        assert wire.ask_all([["FLUSHDB"], ["DBSIZE"]]) == [OK, b":0\r\n"]


def test_a_flush_whose_result_is_lost_does_not_count_as_applied(gateway, control):
    lost = errors.OutcomeUnknown("lost", applied="yes")
    control.fails = lambda *request: has_operation("delete_range")(*request) and lost

    with gateway.wire() as wire:
        assert wire.ask("FLUSHDB").startswith(b"-UNCERTAIN the cluster did not confirm")
