"""Without a majority, the commands of a database for jobs wait for as long as their client does."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from raftcache.gateway.redis import callers, command_queue, majority
from raftcache.gateway.redis.callers import Caller, Outage
from raftcache.gateway.redis.job_databases import JobDatabases
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import wait_until

OK = b"+OK\r\n"
NO_LEADER = {"ok": False, "error": "no_leader", "message": "no leader", "applied": "no"}


class Cluster:
    """A node that can lose its majority, and a gateway whose requests time out soon."""

    def __init__(self, stack, monkeypatch):
        self.node = stack.enter_context(MemoryNode())
        self.store = self.node.store
        self.store.follows_real_time = False
        self.gateway = RedisGateway([self.node.endpoint], timeout_ms=250, ready_timeout_ms=100)
        stack.enter_context(self.gateway)
        self.waiting = set()
        """The clients that have begun to wait for a majority."""
        self._stack = stack
        wait = Outage.wait

        def note(outage, waiting):
            self.waiting.update(waiting)
            return wait(outage, waiting)

        monkeypatch.setattr(Outage, "wait", note)

    def connect(self, database=15):
        wire = self._stack.enter_context(self.gateway.wire())
        assert wire.ask("SELECT", database) == OK
        return wire

    def lose_majority(self):
        self.waiting.clear()
        self.store.refuse = lambda _request: NO_LEADER

    def lose_majority_after_a_write(self):
        """The next write is applied, and its reply is lost."""

        def trouble(_node, request):
            if "seq" in request:
                self.lose_majority()
                self.store.trouble = lambda _node, _request: False
            return "seq" in request

        self.waiting.clear()
        self.store.trouble = trouble

    def recover(self):
        self.store.refuse = lambda _request: None

    def await_waiting(self, count):
        wait_until(lambda: len(self.waiting) >= count)


@pytest.fixture
def cluster(monkeypatch):
    only_the_last = property(lambda _: frozenset([15]), lambda *_: None)
    monkeypatch.setattr(JobDatabases, "numbers", only_the_last, raising=False)
    monkeypatch.setattr(majority.Majority, "has_just_answered", False)
    monkeypatch.setattr(callers, "PROLONGATIONS_MAX", 1_000)  # The host may be busy.
    with ExitStack() as stack:
        yield Cluster(stack, monkeypatch)


def send_all(wire, commands):
    wire.send(b"".join(command(*words.split()) for words in commands))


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
    wires = {commands: cluster.connect() for commands in WAITING}
    for commands, wire in wires.items():
        send_all(wire, commands)
    cluster.await_waiting(len(WAITING))
    cache = cluster.connect(0)
    for words in ("GET a", "INCR a", "PING"):
        assert cache.ask(*words.split()).startswith((b"-UNAVAILABLE", b"-UNCERTAIN"))

    cluster.recover()

    for commands, wire in wires.items():
        replies = [wire.read() for _ in commands]
        assert replies[-1].startswith(WAITING[commands]), (commands, replies)


def test_commands_wait_behind_a_failure_in_the_database_before(cluster):
    wire = cluster.connect(0)
    cluster.lose_majority()
    send_all(wire, ["PING", "SELECT 15", "INCR a"])
    assert wire.read().startswith(b"-UNAVAILABLE")
    cluster.await_waiting(1)

    cluster.recover()

    assert [wire.read(), wire.read()] == [OK, b":1\r\n"]


@pytest.mark.parametrize("session_ends", [False, True])
def test_a_write_that_was_sent_is_repeated_only_in_its_session(cluster, session_ends):
    wire = cluster.connect()
    assert wire.ask("INCR", "a") == b":1\r\n"
    cluster.lose_majority_after_a_write()
    send_all(wire, ["INCR a", "DBSIZE"])
    cluster.await_waiting(1)
    wait_until(lambda: cluster.store.values[b"redis/15/a"] == b"2")
    if session_ends:
        cluster.store.expire(*cluster.store.sessions)

    cluster.recover()

    assert wire.read().startswith(b"-UNCERTAIN" if session_ends else b":2\r\n")
    assert [wire.read(), wire.ask("GET", "a")] == [b":1\r\n", b"$1\r\n2\r\n"]


@pytest.mark.parametrize("is_behind_a_write", [False, True])
def test_unsent_commands_of_a_client_that_has_left_are_dropped(
    cluster, monkeypatch, is_behind_a_write
):
    monkeypatch.setattr(command_queue, "LEFT_MS", 0)
    staying, leaving = cluster.connect(), cluster.connect()
    assert staying.ask("SET", "a", 1) == OK
    (cluster.lose_majority_after_a_write if is_behind_a_write else cluster.lose_majority)()
    send_all(staying, ["SET b 1"])
    cluster.await_waiting(1)
    send_all(leaving, ["SET c 1", "DBSIZE", "SET d 1"])
    cluster.await_waiting(2)

    leaving.socket.shutdown(socket.SHUT_WR)
    assert all(leaving.read().startswith(b"-UNAVAILABLE") for _ in range(3))
    cluster.recover()

    assert [staying.read(), staying.ask("DBSIZE")] == [OK, b":2\r\n"]


def test_a_write_that_keeps_failing_beside_a_majority_ends():
    async def main():
        outage = Outage(lambda: asyncio.sleep(0), asyncio.create_task, 4)
        prolong = outage.prolongation((Caller(),), lambda: None)
        return [await prolong() for _ in range(callers.PROLONGATIONS_MAX + 1)]

    assert asyncio.run(main()) == [4] * callers.PROLONGATIONS_MAX + [0]


def test_a_gateway_that_stops_does_not_wait(cluster):
    writing, reading = cluster.connect(), cluster.connect()
    assert writing.ask("SET", "a", 1) == OK
    cluster.lose_majority_after_a_write()
    send_all(writing, ["INCR a"])
    cluster.await_waiting(1)
    send_all(reading, ["GET a"])
    cluster.await_waiting(2)

    cluster.gateway.stop()

    assert writing.read().startswith(b"-UNCERTAIN")
    assert reading.read().startswith(b"-UNAVAILABLE")


def test_a_sentinel_does_not_close_these_connections(cluster):
    jobs, cache = cluster.connect(), cluster.connect(0)
    cluster.connect(0).ask("SENTINEL", "get-master-addr-by-name", "mymaster")
    cluster.lose_majority()
    assert cache.is_closed()

    cluster.recover()

    assert jobs.ask("INCR", "a") == b":1\r\n"
