"""What happens to a delayed write when its client closes the connection, or the gateway stops."""

import math
import socket

import pytest

from raftcache.gateway.redis import server
from raftcache.gateway.redis.backend import backend, command_queue
from raftcache.gateway.redis.connections import connection
from raftcache.gateway.redis.execution import multi_exec
from tests.support.redis_cluster import JOBS, mentions, read, run, send
from tests.support.waiting import wait_until

REMOVALS = [
    "DEL z",
    "ZPOPMIN z 2000",
    "ZREMRANGEBYRANK z 0 -1",
    "FLUSHDB",
    "MULTI; ZRANGE z 0 -1; DEL z; EXEC",
    """EVAL "return redis.call('del', 'z')" 0""",
]
LARGE_REMOVALS = [
    "MULTI; ZADD z" + " 1 a" * 3_000 + "; ZPOPMIN z; EXEC",
    """EVAL "for n = 1, 5000 do redis.call('del', n) end return redis.call('del', 'z')" 0""",
]


def connection_of(cluster, wire):
    connections = cluster.gateway._gateway._redis._connections
    address = wire.socket.getsockname()
    [own] = [each for each in list(connections) if each.client.address == address]
    return own


def close_sending_side(cluster, wire):
    own = connection_of(cluster, wire)
    wire.socket.shutdown(socket.SHUT_WR)
    wait_until(lambda: own.is_ending)
    cluster.settle()


def begin_stop(cluster):
    cluster.gateway.begin_stop()
    assert cluster.wire.is_closed()


def reply_after_lock(cluster, database, text, meanwhile=close_sending_side):
    """Call ``meanwhile`` while the commands wait for a database lock, and return the last reply."""
    wire = cluster.connect(database)
    run(wire, "ZADD z 1 a")
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[database])
    count = send(wire, text)
    cluster.await_answered(lambda request: request.get("step") == "locks")
    meanwhile(cluster, wire)
    cluster.store.ask("redis_transaction", step="abort", transaction=1)
    return read(wire, count)[-1]


@pytest.fixture(autouse=True)
def _every_wait_is_long(monkeypatch):
    monkeypatch.setattr(backend, "LEFT_MS", -1)


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("text", REMOVALS + LARGE_REMOVALS, ids=lambda text: text[:16])
def test_client_that_closes_its_side_at_once_is_served(cluster, monkeypatch, database, text):
    with monkeypatch.context() as patches:
        patches.setattr(connection, "HALF_CLOSE_SECONDS", math.inf)
        patches.setattr(command_queue, "LEFT_MS", math.inf)
        assert not reply_after_lock(cluster, database, text).startswith(b"-")
    assert cluster.names == []


@pytest.mark.parametrize("text", REMOVALS + LARGE_REMOVALS, ids=lambda text: text[:16])
def test_write_is_dropped_if_its_client_gives_up_during_a_lock(cluster, text):
    assert reply_after_lock(cluster, 0, text).startswith(b"-UNAVAILABLE")
    assert cluster.names == ["z"]


@pytest.mark.slow
@pytest.mark.parametrize("text", ["ZREMRANGEBYRANK z 1 -1", "MULTI; ZREMRANGEBYRANK z 1 -1; EXEC"])
def test_short_write_does_not_become_large_after_its_client_has_given_up(cluster, text):
    wire = cluster.connect()
    wire.ask("ZADD", "z", *(number // 2 for number in range(2 * 10_002)))
    cluster.delay(mentions("z"))
    count = send(wire, text)
    cluster.await_delayed()
    close_sending_side(cluster, wire)
    cluster.recover()

    assert read(wire, count)[-1].startswith(b"-UNAVAILABLE")
    assert cluster.wire.ask("ZCARD", "z") == b":10002\r\n"


@pytest.mark.parametrize("text", ["MOVE k 1", "COPY k k REPLACE db 1", "FLUSHALL"])
def test_transaction_reserves_other_databases_before_it_is_planned(cluster, monkeypatch, text):
    plan_all = multi_exec._Exec._plan_all
    is_reserved = []

    async def record(execution):
        is_reserved.append(execution._backend.is_locked(b"redis/1/k"))
        return await plan_all(execution)

    monkeypatch.setattr(multi_exec._Exec, "_plan_all", record)
    run(cluster.wire, "MULTI; " + "SET k v; " * 101 + f"{text}; EXEC")

    assert is_reserved == [True]


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("text", REMOVALS + LARGE_REMOVALS, ids=lambda text: text[:16])
def test_a_stopping_gateway_serves_a_client_that_still_waits(cluster, monkeypatch, database, text):
    def stop_and_wait(cluster, _wire):
        begin_stop(cluster)
        cluster.advance(10)

    # The wait for the lock exceeds this limit, but a delay on a busy host does not.
    monkeypatch.setattr(command_queue, "LEFT_MS", 9_000)
    monkeypatch.setattr(server, "STOP_GRACE_SECONDS", math.inf)

    assert not reply_after_lock(cluster, database, text, stop_and_wait).startswith(b"-")
    assert cluster.names == []


@pytest.mark.parametrize("text", REMOVALS + LARGE_REMOVALS, ids=lambda text: text[:16])
def test_a_stopping_gateway_drops_the_write_of_a_client_that_gives_up(cluster, text):
    def stop_and_give_up(cluster, wire):
        begin_stop(cluster)
        caller = connection_of(cluster, wire).caller
        wire.socket.shutdown(socket.SHUT_WR)
        wait_until(lambda: caller.has_given_up, "the gateway notices the disconnect")

    assert reply_after_lock(cluster, 0, text, stop_and_give_up).startswith(b"-UNAVAILABLE")
    assert cluster.names == ["z"]


@pytest.mark.parametrize("text", REMOVALS + LARGE_REMOVALS, ids=lambda text: text[:16])
def test_a_stopping_gateway_refuses_delayed_writes_after_its_grace_period(cluster, text):
    def stop_and_wait(cluster, _wire):
        begin_stop(cluster)
        cluster.advance(server.STOP_GRACE_SECONDS)

    with pytest.raises(AssertionError, match="the connection ended instead of a reply"):
        reply_after_lock(cluster, JOBS, text, stop_and_wait)
    assert cluster.names == ["z"]
