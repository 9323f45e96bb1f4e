"""A flush waits for the scripts that reached the same gateway before it."""

import threading

import pytest

from raftcache.gateway.redis.execution import flush
from tests.support.redis_gateway import command, intercept_requests
from tests.support.waiting import BOUND_S, async_wait_until

pytestmark = pytest.mark.slow

HEARTBEAT = ("EVAL", "return redis.call('zadd', 'heartbeats', 1, 'worker')", 0)


@pytest.fixture
def delayed_commit(wire, monkeypatch):
    """Delay the next write, and return two events.

    The first event is set when the write is waiting. The test sets the second event to release it.
    """
    has_begun, may_go_on = threading.Event(), threading.Event()

    async def delay(request):
        if request.writes and not has_begun.is_set():
            has_begun.set()
            await async_wait_until(may_go_on.is_set)
        return await request.send()

    intercept_requests(monkeypatch, delay)
    yield has_begun, may_go_on
    may_go_on.set()


@pytest.mark.parametrize("name", ["FLUSHDB", "FLUSHALL"])
def test_a_killed_worker_leaves_no_key_behind(gateway, wire, delayed_commit, monkeypatch, name):
    has_begun, may_go_on = delayed_commit
    monkeypatch.setattr(flush, "SCRIPT_SECONDS_MAX", BOUND_S)
    with gateway.wire() as worker:
        worker.send(command(*HEARTBEAT))
        assert has_begun.wait(BOUND_S)

    wire.send(command(name))
    with gateway.wire() as other:
        assert other.ask_all([["GET", "key"], ["DBSIZE"]]) == [b"$-1\r\n", b":0\r\n"]
    may_go_on.set()

    assert wire.read() == b"+OK\r\n"
    assert wire.ask("EVAL", "return redis.call('dbsize')", 0) == b":0\r\n"
    assert wire.ask("DBSIZE") == b":0\r\n"


def test_a_flush_does_not_wait_long_for_a_script(gateway, wire, delayed_commit, monkeypatch):
    has_begun, may_go_on = delayed_commit
    monkeypatch.setattr(flush, "SCRIPT_SECONDS_MAX", 0.01)
    with gateway.wire() as worker:
        worker.send(command(*HEARTBEAT))
        assert has_begun.wait(BOUND_S)

        assert wire.ask("FLUSHDB") == b"+OK\r\n"

        may_go_on.set()
        assert worker.read() == b":1\r\n"
