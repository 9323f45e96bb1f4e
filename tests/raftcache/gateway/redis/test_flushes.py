"""A flush of more keys than one request can delete."""

import asyncio
import threading
from types import SimpleNamespace

import pytest
import redis

from raftcache import Client, errors
from raftcache.gateway.redis import flushes
from raftcache.store import machine
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway, command, intercept_requests
from tests.support.waiting import BOUND_S, async_wait_until, wait_until

OK = b"+OK\r\n"
OLD = {b"old:%02d" % number: b"41" for number in range(30)}


@pytest.fixture(params=[6])
def node(request, monkeypatch):
    """Return a node that deletes 10 keys at once; the gateway works in parts of 4 and 7."""
    monkeypatch.setattr(machine, "DELETED_MAX", 10)
    monkeypatch.setattr(flushes, "BATCH_OPS_MAX", 4)
    monkeypatch.setattr(flushes, "RANGE_LIMIT_MAX", 7)
    monkeypatch.setattr(flushes, "RETRY_SECONDS", 0.01)
    with MemoryNode(request.param) as running:
        yield running


@pytest.fixture
def native(node):
    with Client([node.endpoint], timeout=BOUND_S) as client:
        client.session()
        database = client.namespace("redis/0/")
        database.set_many(OLD)
        yield database


@pytest.fixture
def control(monkeypatch):
    """Hold up the requests for which ``holds`` is true, and raise the errors of ``fails``."""
    found = SimpleNamespace(holds=is_next_part, fails=lambda *_: None, held=threading.Event())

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


def is_next_part(op, fields):
    return op == "range" and fields.get("limit") == flushes.BATCH_OPS_MAX


def has_operation(name):
    return lambda _, fields: any(
        one["op"] == name for one in (*fields.get("do", ()), *fields.get("ops", ()))
    )


def give_up(gateway, control, *arguments):
    """Send a command, and leave as soon as a request is held up."""
    control.held.clear()
    with gateway.wire() as wire:
        wire.send(command(*arguments))
        assert control.held.wait(BOUND_S)


def finish(control, native, expected):
    control.release()
    wait_until(lambda: native.get_many([*OLD, *expected]) == expected)


@pytest.mark.parametrize("node", [5, 6], indirect=True)
@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL", "FLUSHDB ASYNC"])
def test_later_commands_see_no_old_key_and_their_writes_stay(gateway, control, native, r, flush):
    give_up(gateway, control, *flush.split())
    native.set("old:29", b"native")

    assert (r.get("old:00"), r.mget("old:01", "old:29")) == (None, [None, b"native"])
    assert (r.incr("old:02"), r.append("old:03", "a"), r.set("old:04", "b", nx=True)) == (1, 1, 1)
    assert (r.expire("old:05", 9), r.ttl("old:06"), r.delete("old:07")) == (False, -2, 0)
    assert r.renamenx("old:04", "old:08")
    with pytest.raises(redis.ResponseError, match="no such key"):
        r.rename("old:09", "new")
    assert r.pipeline().get("old:10").incr("old:11").execute() == [None, 1]
    assert r.eval("return redis.call('incr', KEYS[1])", 1, "old:12") == 1

    left = {b"old:02": b"1", b"old:03": b"a", b"old:08": b"b", b"old:11": b"1", b"old:12": b"1"}
    left[b"old:29"] = b"native"
    assert r.keys() == [*r.scan_iter(count=2)] == r.eval("return redis.call('keys', '*')", 0)
    assert (r.keys(), r.dbsize(), r.randomkey() in left) == ([*left], len(left), True)
    assert r.pipeline(False).get("old:13").dbsize().get("old:02").execute() == [None, 6, b"1"]
    assert native.get("old:28") == b"41"
    finish(control, native, left)


@pytest.mark.parametrize(
    ("arguments", "reply"),
    [
        (["GET"], b"$-1\r\n"),
        (["INCR"], b":1\r\n"),
        (["DECRBY", 2], b":-2\r\n"),
        (["SET", 1, "NX"], OK),
        (["SET", 1, "XX"], b"$-1\r\n"),
    ],
)
def test_a_lone_command_sees_no_old_key(gateway, control, arguments, reply):
    """It is repeated, because a command is not alone if the event loop has other work."""
    name, *rest = arguments
    give_up(gateway, control, "FLUSHDB")

    with gateway.wire() as wire:
        assert {wire.ask(name, key, *rest) for key in OLD} == {reply}


def test_a_write_between_the_listing_and_the_deletion_of_a_part_stays(gateway, control, native):
    control.holds = has_operation("delete")
    give_up(gateway, control, "FLUSHDB")

    native.set("old:00", b"41")

    finish(control, native, {b"old:00": b"41"})


def test_commands_wait_for_the_first_request_unless_they_are_for_another_database(
    gateway, control, native
):
    control.holds = has_operation("delete_range")
    give_up(gateway, control, "FLUSHDB")

    with gateway.wire() as wire, gateway.wire() as other:
        wire.send(command("INCR", "old:29"))
        replies = other.ask_all([["SELECT", 1], ["SET", "a", 1], ["DBSIZE"]])
        assert replies == [OK, OK, b":1\r\n"]
        control.release()
        assert wire.read() == b":1\r\n"
    finish(control, native, {b"old:29": b"1"})


def test_a_flush_waits_for_a_write_that_is_under_way(gateway, control, native):
    control.holds = has_operation("incr")
    give_up(gateway, control, "INCR", "old:29")

    with gateway.wire() as wire:
        wire.send(command("FLUSHDB"))
        wait_until(lambda: gateway._gateway._redis._state.backend.flushes.prefixes)
        assert native.get("old:00") == b"41"
        control.release()
        assert wire.ask("DBSIZE") + wire.read() == OK + b":0\r\n"


def test_a_transaction_that_lists_keys_waits_and_holds_up_nobody(gateway, control, r):
    give_up(gateway, control, "FLUSHDB")

    with gateway.wire() as wire:
        wire.ask_all([["MULTI"], ["SET", "a", 1], ["DBSIZE"]])
        wire.send(command("EXEC"))
        assert (r.set("b", 1), r.get("a")) == (True, None)
        control.release()
        assert wire.read() == b"*2\r\n+OK\r\n:2\r\n"


def test_only_a_watch_from_before_the_flush_fails(gateway, control):
    with gateway.wire() as before, gateway.wire() as after:
        assert before.ask("WATCH", "old:00") == OK
        give_up(gateway, control, "FLUSHDB")
        assert after.ask("WATCH", "old:01") == OK

        assert before.ask_all([["MULTI"], ["EXEC"]])[1] == b"*-1\r\n"
        control.release()
        assert after.ask_all([["FLUSHDB"], ["MULTI"], ["EXEC"]])[2] == b"*0\r\n"


def test_a_second_flush_deletes_what_was_written_behind_the_first(gateway, control, native, r):
    control.holds = lambda op, fields: is_next_part(op, fields) and "after" in fields
    give_up(gateway, control, "FLUSHDB")
    r.set("old:00", "between")

    with gateway.wire() as wire:
        wire.send(command("FLUSHDB"))
        wait_until(lambda: r.dbsize() == 0)
        r.set("old:01", "after")
        control.release()
        assert wire.read() == OK
    assert native.get_many(OLD) == {b"old:01": b"after"}


def test_a_flush_goes_on_after_an_outage(gateway, control, native, r):
    control.release()
    control.fails = lambda *request: has_operation("delete")(*request) and errors.Timeout("late")

    with gateway.wire() as wire:
        assert wire.ask("FLUSHDB").startswith(b"-UNCERTAIN the flush was interrupted")
        assert wire.ask("GET", "old:00").startswith(b"-UNAVAILABLE")
        assert b"the write was not applied" in wire.ask("INCR", "old:00")
        assert wire.ask_all([["MULTI"], ["DBSIZE"], ["EXEC"]])[2].startswith(b"-UNAVAILABLE")
    assert r.set("new", 1)
    control.fails = lambda *_: None

    finish(control, native, {b"new": b"1"})


def test_parts_are_halved_if_they_exceed_the_limit_of_a_request(control, native, r):
    control.release()
    control.fails = lambda _, fields: len(fields.get("do", ())) > 2 and errors.TooLarge("large")

    assert r.flushdb()
    assert native.get_many(OLD) == {}


def test_a_bound_key_stays_and_is_seen_during_the_flush(gateway, control, native, r):
    native.set("old:00", b"bound", bind=True)
    give_up(gateway, control, "FLUSHDB")

    assert (r.get("old:00"), r.keys()) == (b"bound", [b"old:00"])
    finish(control, native, {b"old:00": b"bound"})


def test_a_flush_whose_first_result_is_lost_does_not_count_as_applied(gateway, control):
    lost = errors.OutcomeUnknown("lost", applied="yes")
    control.fails = lambda *request: has_operation("delete_range")(*request) and lost

    with gateway.wire() as wire:
        assert wire.ask("FLUSHDB").startswith(b"-UNCERTAIN the cluster did not confirm")


@pytest.mark.parametrize("has_time", [True, False])
def test_a_gateway_that_stops_ends_a_flush_or_warns(node, native, control, caplog, has_time):
    with RedisGateway([node.endpoint], stop_ms=1_000 * int(BOUND_S) * has_time) as gateway:
        server = gateway._gateway._redis
        control.fails = lambda *request: is_next_part(*request) and errors.Timeout("late")
        control.release()
        with gateway.wire() as wire:
            assert wire.ask("FLUSHDB").startswith(b"-UNCERTAIN the flush was interrupted")
        wait_until(lambda: not server._connections)
        control.fails = lambda *_: (
            (server._accepting.is_serving() or not has_time) and errors.Timeout("late")
        )

    assert native.get_many(OLD) == ({} if has_time else OLD)
    assert ("old keys are left in redis/0/: flush again" in caplog.text) is not has_time
