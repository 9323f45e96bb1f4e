"""Every kind of write is applied at most once, and is dropped if its client gives up first."""

import asyncio
import socket
from concurrent.futures import Future

import pytest

from raftcache.gateway.redis.scripts.workers import Workers
from tests.support.lua import needs_lua
from tests.support.redis_cluster import COMMAND_SECONDS, JOBS, OK, is_write, read, run, send

WITH_LUA = [needs_lua, pytest.mark.processes]
PUSH = "RPUSH done 1"
SCRIPT = """EVAL "return redis.call('rpush', KEYS[1], 1)" 1 done"""
WRITES = [
    pytest.param(PUSH, id="lone command"),
    pytest.param(f"SET a 1; {PUSH}", id="pipeline"),
    pytest.param(f"{PUSH}; GET a; SET a 1; GET a; SET b 1", id="pipeline with reads"),
    pytest.param(f"LPOP source; {PUSH}", id="pipeline with a pop"),
    pytest.param(f"MULTI; GET a; {PUSH}; EXEC", id="transaction"),
    pytest.param(f"MULTI; {PUSH}; PING; EXEC", id="transaction with a server command"),
    pytest.param(f"MULTI; {'INCR a; ' * 200}{PUSH}; EXEC", id="large transaction"),
    pytest.param("BLMOVE source done LEFT LEFT 0", id="blocking move"),
    pytest.param(SCRIPT, id="script", marks=WITH_LUA),
]
"""Each write appends one element to the list `done`, by a different path through the gateway."""


def connect_with_source(cluster, database=JOBS):
    wire = cluster.connect(database)
    assert wire.ask("RPUSH", "source", 1, 1, 1) == b":3\r\n"
    return wire


def error_codes(replies):
    return [reply.split()[0] for reply in replies if reply.startswith(b"-")]


@pytest.mark.parametrize("text", WRITES)
def test_a_write_in_a_job_database_gets_its_lost_reply_after_an_outage(cluster, text):
    wire = connect_with_source(cluster)
    with cluster.losing_majority_after_a_write():
        count = send(wire, text)
    cluster.pass_deadlines(8)

    cluster.recover()

    assert error_codes(read(wire, count)) == []
    assert wire.ask("LLEN", "done") == b":1\r\n"


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("text", WRITES)
def test_a_write_is_not_retried_when_the_reply_cache_has_lost_it(cluster, text, database):
    wire = connect_with_source(cluster, database)
    with cluster.losing_majority_after_a_write():
        count = send(wire, text)
    cluster.pass_deadlines()
    cluster.store.expire(*cluster.store.sessions)

    cluster.recover()

    assert error_codes(read(wire, count))[:1] == [b"-UNCERTAIN"]
    assert wire.ask("LLEN", "done") == b":1\r\n"


@pytest.mark.parametrize("text", WRITES)
def test_a_write_is_dropped_if_its_client_leaves_during_an_outage(cluster, text):
    staying, leaving = connect_with_source(cluster), cluster.connect(JOBS)
    run(staying, f"{text}; DEL done")
    cluster.lose_majority()
    send(staying, "LLEN done")
    cluster.pass_deadlines()
    send(leaving, text)
    cluster.settle()

    leaving.socket.shutdown(socket.SHUT_WR)
    cluster.settle()
    cluster.recover()

    assert b"-UNCERTAIN" not in leaving.read_to_end()
    assert [staying.read(), *run(staying, PUSH)] == [b":0\r\n", b":1\r\n"]


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize("text", [SCRIPT, f"MULTI; {SCRIPT}; EXEC"])
def test_an_abandoned_script_is_dropped_if_its_preparation_outlasts_the_outage(
    cluster, monkeypatch, text
):
    staying, leaving = cluster.connect(JOBS), cluster.connect(JOBS)
    run(staying, f"{text}; DEL done")
    may_continue = Future()
    monkeypatch.setattr(Workers, "prepare", lambda _: asyncio.wrap_future(may_continue))
    cluster.lose_majority()
    send(staying, "LLEN done")
    cluster.pass_deadlines()
    send(leaving, text)
    cluster.settle()
    leaving.socket.shutdown(socket.SHUT_WR)
    cluster.settle()
    cluster.recover()
    assert staying.read() == b":0\r\n"

    may_continue.set_result(None)

    assert b"-UNAVAILABLE" in leaving.read_to_end()
    assert staying.ask("LLEN", "done") == b":0\r\n"


def test_a_queued_pop_is_dropped_if_its_client_has_given_up(cluster):
    staying, leaving = cluster.connect(JOBS), cluster.connect(JOBS)
    staying.ask("RPUSH", "jobs", 1)
    cluster.delay(is_write)
    send(staying, "SET a 1")
    cluster.await_delayed()
    send(leaving, "LPOP jobs")
    cluster.settle()
    cluster.advance(COMMAND_SECONDS / 10)

    leaving.socket.shutdown(socket.SHUT_WR)
    cluster.settle()
    cluster.recover()

    assert leaving.read().startswith(b"-UNAVAILABLE")
    assert [staying.read(), staying.ask("LLEN", "jobs")] == [OK, b":1\r\n"]
