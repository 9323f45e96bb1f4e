"""During an outage, a command in a job database waits as long as its client stays connected."""

import socket

import pytest

from tests.support.redis_cluster import (
    JOBS,
    OK,
    has_reply,
    is_write,
    read,
    send,
)
from tests.support.redis_gateway import command

WAITING = {
    ("GET missing",): b"$-1\r\n",
    ("INCR a",): b":1\r\n",
    ("INCR b", "GET b", "INCR b", "GET b"): b"$1\r\n2\r\n",
    ("MULTI", "INCR c", "PING", "EXEC"): b"*2\r\n:1\r\n+PONG\r\n",
    ("WATCH d", "MULTI", "INCR d", "EXEC"): b"*1\r\n:1\r\n",
    ("RPUSH e 1 2", "LPOP e", "LPOP e"): b"$1\r\n2\r\n",
    ("GETDEL f",): b"$-1\r\n",
    ("MGET" + " g" * 200,): b"*200\r\n" + b"$-1\r\n" * 200,
    ("PING",): b"+PONG\r\n",
    ("INFO keyspace",): b"$",
    ("KEYS none*",): b"*0\r\n",
    ("SCAN 0 MATCH none*",): b"*2\r\n",
    ("PUBLISH channel text",): b":0\r\n",
    ("SELECT 0", "SELECT 15", "INCR h"): b":1\r\n",
}


def test_commands_of_new_connections_wait_and_other_databases_fail(cluster):
    cluster.lose_majority()
    wires = {commands: cluster.connect(JOBS) for commands in WAITING}
    for commands, wire in wires.items():
        send(wire, "; ".join(commands))
    for text in ("GET a", "INCR a", "PING"):
        send(cluster.wire, text)
        cluster.pass_deadlines(2)
        assert cluster.wire.read().startswith((b"-UNAVAILABLE", b"-UNCERTAIN"))
    assert not any(has_reply(wire) for commands, wire in wires.items() if len(commands) == 1)

    cluster.recover()

    for commands, wire in wires.items():
        replies = read(wire, len(commands))
        assert replies[-1].startswith(WAITING[commands]), (commands, replies)


def test_commands_fail_behind_a_failure_in_the_database_before_and_later_ones_wait(cluster):
    cluster.lose_majority()
    send(cluster.wire, f"PING; SELECT {JOBS}; INCR a")
    cluster.pass_deadlines(3)
    assert [reply[:4] for reply in read(cluster.wire, 3)] == [b"-UNA", b"+OK\r", b"-UNA"]
    send(cluster.wire, "INCR a")
    cluster.pass_deadlines(3)

    cluster.recover()

    assert cluster.wire.read() == b":1\r\n"


@pytest.mark.parametrize("session_ends", [False, True])
def test_a_write_that_was_sent_is_repeated_only_in_its_session(cluster, session_ends):
    wire = cluster.connect(JOBS)
    assert wire.ask("INCR", "a") == b":1\r\n"
    with cluster.losing_majority_after_a_write():
        send(wire, "INCR a; DBSIZE")
    cluster.pass_deadlines()
    if session_ends:
        cluster.store.expire(*cluster.store.sessions)

    cluster.recover()

    assert wire.read().startswith(b"-UNCERTAIN" if session_ends else b":2\r\n")
    assert wire.read().startswith(b"-UNAVAILABLE" if session_ends else b":1\r\n")
    assert wire.ask("GET", "a") == b"$1\r\n2\r\n"


@pytest.mark.parametrize("is_behind_a_write", [False, True])
def test_unsent_commands_of_a_client_that_has_left_are_dropped(cluster, is_behind_a_write):
    staying, leaving = cluster.connect(JOBS), cluster.connect(JOBS)
    if is_behind_a_write:
        with cluster.losing_majority_after_a_write():
            send(staying, "SET b 1")
    else:
        cluster.lose_majority()
        send(staying, "SET b 1")
    cluster.pass_deadlines()
    send(leaving, "SET c 1; DBSIZE; SET d 1")
    cluster.settle()

    leaving.socket.shutdown(socket.SHUT_WR)
    assert all(reply.startswith(b"-UNAVAILABLE") for reply in read(leaving, 3))
    cluster.recover()

    assert [staying.read(), staying.ask("KEYS", "*")] == [OK, command("b")]


def test_a_write_that_keeps_failing_beside_a_majority_ends(cluster):
    wire = cluster.connect(JOBS)
    cluster.refuse(is_write, "timeout", "unknown")
    send(wire, "INCR a")

    assert cluster.advance_until_reply(wire).startswith(b"-UNCERTAIN")
    assert len(cluster.writes) == 1


def test_a_gateway_that_stops_does_not_wait_and_sends_no_error(cluster):
    writing, reading = cluster.connect(JOBS), cluster.connect(JOBS)
    with cluster.losing_majority_after_a_write():
        send(writing, "INCR a")
    send(reading, "GET a")
    cluster.pass_deadlines()

    cluster.gateway.stop()

    assert writing.is_closed()
    assert reading.is_closed()


def test_a_sentinel_does_not_close_these_connections(cluster):
    jobs, cache = cluster.connect(JOBS), cluster.connect()
    cluster.wire.ask("SENTINEL", "get-master-addr-by-name", "mymaster")
    cluster.lose_majority()
    cluster.pass_deadlines(3)
    assert cache.is_closed()

    cluster.recover()

    assert jobs.ask("INCR", "a") == b":1\r\n"
