"""A command that no other can join is sent without a task, and keeps the rules of the others."""

import asyncio
from types import SimpleNamespace

import pytest

from raftcache import errors
from raftcache.gateway.redis.backend import Backend, Lane
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import async_wait_until

INCR = {"op": "incr", "key": b"a"}
DONE = {"ok": True, "results": [{"ok": True, "value": 1}]}


@pytest.fixture
def node():
    with MemoryNode() as running:
        yield running


@pytest.fixture
def wire(node):
    with RedisGateway([node.endpoint]) as gateway, gateway.wire() as connection:
        assert connection.ask("SET", "a", "text") == b"+OK\r\n"
        yield connection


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


def lone_write():
    """Return a backend with a write in flight, the function that ends it, and what happens."""
    ends, events = [], []

    async def perform(spec, _seconds):
        events.append(spec.op)
        return {"results": [{"ok": True, "at_rev": 1}] * 2}

    def send_now(_spec, _seconds, deliver):
        ends.append(deliver)
        return len(ends) == 1

    client = SimpleNamespace(_send_now=send_now, _perform=perform)
    backend = Backend(client, 600, 100)
    backend.submit([INCR], Lane.WRITES, 1, events.append)
    return backend, ends[0], events


def test_later_writes_wait_for_a_lone_one():
    async def main():
        backend, end, events = lone_write()
        task = asyncio.create_task(backend.execute([INCR]))
        for _ in range(10):
            await asyncio.sleep(0)
        assert events == []
        end(DONE)
        await task
        return events

    first, _ = asyncio.run(main())

    assert first == DONE["results"]


@pytest.mark.parametrize(("error", "outages"), [(errors.NoLeader, 1), (errors.OverQuota, 0)])
def test_a_failure_is_delivered_once_and_counted_if_it_is_an_outage(error, outages):
    async def main():
        backend, end, events = lone_write()
        end(error("refused"))
        end(DONE)
        await async_wait_until(lambda: events)
        return [type(event) for event in events], backend.outages

    assert asyncio.run(main()) == ([error], outages)


def test_nodes_of_an_earlier_release_get_batches_and_conditions_on_revisions(node, wire):
    def refuse_newer(request):
        if request["op"] == "get_many":
            message = "unknown `op` `get_many`"
        elif "'size'" in repr(request):
            message = "`compare[0]`: Invalid enum value 'size'"
        else:
            return None
        return {"ok": False, "error": "bad_request", "message": message, "applied": "no"}

    node.store.refuse = refuse_newer
    for _ in range(3):
        assert wire.ask_all([["GET", "a"], ["GET", "b"]]) == [b"$4\r\ntext\r\n", b"$-1\r\n"]
    replies = wire.ask_all([["INCR", "n"], ["GET", "n"]] * 20)

    assert replies[-1] == b"$2\r\n20\r\n"
    assert "get_many" in node.store.ops()
    assert len({request["seq"] for request in node.requests if "seq" in request}) < 10
