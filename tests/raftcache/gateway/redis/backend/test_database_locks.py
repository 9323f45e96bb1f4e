"""Which commands wait for the database lock of a large transaction."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from raftcache.gateway.redis.backend import backend, database_locks
from raftcache.gateway.redis.blocking import waiters
from raftcache.limits import TRANSACTION_MS_MAX
from raftcache.operations import HELD_PREFIX
from raftcache.store.apply import transaction_commit
from tests.support.redis_cluster import JOBS, OK, Cluster, has_reply, mentions, read, run, send
from tests.support.waiting import wait_until

COPY_SCRIPT = """EVAL "return redis.call('SET', KEYS[1], 'value')" 1 copy"""
DELETE_SCRIPT = """EVAL "return redis.call('DEL', KEYS[1])" 1 source"""


def lock(cluster, database=0):
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[database])


def unlock(cluster):
    cluster.store.ask("redis_transaction", step="abort", transaction=1)


def await_refusal(cluster):
    cluster.await_answered(lambda request: request.get("step") == "locks")


def popped(key):
    return b"*2\r\n$1\r\n%b\r\n$1\r\na\r\n" % key


def test_reader_does_not_wait_for_a_pop_that_waits_for_the_lock(cluster):
    run(cluster.wire, "RPUSH q a")
    lock(cluster)
    send(cluster.wire, "BLPOP q 0")
    await_refusal(cluster)
    cluster.node.requests.clear()

    assert cluster.connect().ask("LLEN", "q") == b":1\r\n"

    assert "'stat'" not in repr(list(filter(mentions("q"), cluster.node.requests)))
    unlock(cluster)
    assert cluster.wire.read() == popped(b"q")


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("text", ["BLPOP q 40", "BLMOVE q r LEFT LEFT 40"])
def test_blocked_pop_times_out_during_a_lock_and_leaves_its_element(cluster, database, text):
    worker, producer = cluster.connect(database), cluster.connect(database)
    cluster.delay(lambda request: request["op"] == "watch")
    send(worker, text)
    cluster.await_delayed()
    run(producer, "RPUSH q a")
    lock(cluster, database)
    cluster.recover()
    await_refusal(cluster)

    assert cluster.advance_until_reply(worker) == b"*-1\r\n"

    unlock(cluster)
    assert producer.ask("BLPOP", "q", 0) == popped(b"q")


def test_pop_does_not_time_out_on_a_list_that_was_never_empty(cluster):
    run(cluster.wire, "RPUSH q a")
    lock(cluster)
    send(cluster.wire, "BLPOP q 0.001")
    await_refusal(cluster)
    cluster.advance(10)

    unlock(cluster)
    assert cluster.wire.read() == popped(b"q")


def test_waiting_pops_do_not_delay_the_pops_of_another_database(monkeypatch):
    monkeypatch.setattr(waiters, "POPS_MAX", 1)
    with Cluster() as cluster:
        run(cluster.wire, "RPUSH q a")
        lock(cluster)
        send(cluster.wire, "BLPOP q 0")
        await_refusal(cluster)

        assert run(cluster.connect(1), "RPUSH r a; BLPOP r 0")[1] == popped(b"r")
        unlock(cluster)


def test_requeue_waits_for_the_lock_and_acknowledgements_do_not(cluster):
    def unacknowledged():
        return sum(key.startswith(HELD_PREFIX) for key in cluster.store.values)

    def leave_and_lock(_node, request):
        if "'hold'" in repr(request):
            cluster.wire.close()
            lock(cluster)
        return False

    other = cluster.connect(1)
    run(cluster.wire, "RPUSH q a")
    cluster.store.trouble = leave_and_lock
    send(cluster.wire, "BLPOP q 0")
    await_refusal(cluster)
    cluster.recover()

    assert run(other, "RPUSH r a; BLPOP r 0")[1] == popped(b"r")
    wait_until(lambda: unacknowledged() == 1)
    unlock(cluster)
    wait_until(lambda: cluster.names == ["q"])


def advance_while_locked(cluster, seconds):
    step_seconds = 10
    for _ in range(seconds // step_seconds):
        await_refusal(cluster)
        cluster.advance(step_seconds)
        cluster.node.requests.clear()
        await_refusal(cluster)
        cluster.node.requests.clear()


def test_writer_of_a_cache_database_waits_beyond_its_deadline(cluster):
    lock(cluster)
    send(cluster.wire, "SET k v")
    advance_while_locked(cluster, 80)

    assert not has_reply(cluster.wire)
    unlock(cluster)
    assert cluster.wire.read() == OK


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "reply", "length"),
    [
        ("RPUSH q a", b":3\r\n", 3),
        ("MULTI; RPUSH q a; EXEC", b"*1\r\n:3\r\n", 3),
        ("BLPOP q 1", popped(b"q"), 1),
        ("BLMOVE q r LEFT LEFT 1", b"$1\r\na\r\n", 1),
        pytest.param(
            """EVAL "return redis.call('rpush', 'q', 'a')" 1 q""",
            b":3\r\n",
            3,
            marks=pytest.mark.processes,
        ),
    ],
    ids=["push", "transaction", "pop", "move", "script"],
)
def test_job_command_outlasts_the_longest_lock_and_is_applied_once(cluster, text, reply, length):
    wire = cluster.connect(JOBS)
    run(wire, "RPUSH q a a")
    lock(cluster, JOBS)
    count = send(wire, text)
    advance_while_locked(cluster, TRANSACTION_MS_MAX // 1_000)

    unlock(cluster)

    assert read(wire, count)[-1] == reply
    assert wire.ask("LLEN", "q") == b":%d\r\n" % length


@pytest.mark.parametrize(("gap_seconds", "pauses"), [(0, 3), (2, 0)])
def test_owner_keeps_pausing_in_a_series_of_locks_that_had_a_waiter(
    monkeypatch, gap_seconds, pauses
):
    times = []

    async def sleep(seconds):
        times.append(seconds)

    monkeypatch.setattr(database_locks, "monotonic", lambda: sum(times))
    monkeypatch.setattr(database_locks, "asyncio", SimpleNamespace(sleep=sleep, Event=object))
    locks = database_locks.DatabaseLocks(None, None)
    locks.note_released([0], has_waiters=True)
    times.append(gap_seconds)
    for _ in range(3):
        asyncio.run(locks.await_turn([0]))
        locks.note_released([0], has_waiters=False)

    assert sum(map(bool, times[1:])) == pauses


def test_bulk_commit_wakes_blocked_commands_and_reaches_subscribers(cluster, monkeypatch):
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 0)
    popper, reader, subscriber = (cluster.connect() for _ in range(3))
    subscriber.ask("SUBSCRIBE", "news")
    for wire, key, text in [(popper, "q", "BLPOP q 0"), (reader, "s", "XREAD BLOCK 0 STREAMS s 0")]:
        send(wire, text)
        cluster.await_answered(lambda sent, key=key: "from_rev" in sent and mentions(key)(sent))
    large = "ZADD z" + " 1 a" * 3_000

    writes = f"{large}; RPUSH q a; XADD s 1-1 f v; PUBLISH news 2; PUBLISH news 3"
    run(cluster.wire, f"PUBLISH news 1; MULTI; {writes}; EXEC; PUBLISH news 4")

    assert cluster.store.keyspace.flushed.flushes
    assert popper.read() == popped(b"q")
    assert b"1-1" in reader.read()
    assert [message.split()[-1] for message in read(subscriber, 4)] == [b"1", b"2", b"3", b"4"]


@pytest.mark.parametrize("write", ["SET k old", "GETSET k old", "MULTI; GET k; SET k old; EXEC"])
def test_waiting_write_is_dropped_if_its_client_has_left(cluster, monkeypatch, write):
    """The client has timed out, and may have sent a newer value to any gateway."""
    monkeypatch.setattr(backend, "LEFT_MS", -1)
    lock(cluster)
    leaving = cluster.connect()
    send(leaving, write)
    await_refusal(cluster)
    leaving.close()
    cluster.settle()
    unlock(cluster)

    assert run(cluster.wire, "SET later 1") == [OK]
    assert run(cluster.wire, "SET later 2") == [OK]
    assert cluster.names == ["later"]


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("later", ["DEL source", "MULTI; DEL source; EXEC", DELETE_SCRIPT])
@pytest.mark.parametrize("copy", ["SET copy value", COPY_SCRIPT])
def test_a_pipeline_fails_behind_the_dropped_write_of_a_client_that_has_left(
    cluster, monkeypatch, database, copy, later
):
    monkeypatch.setattr(backend, "LEFT_MS", -1)
    leaving = cluster.connect(database)
    run(leaving, "SET source value")
    lock(cluster, database)
    count = send(leaving, f"{copy}; TIME; {later}")
    await_refusal(cluster)
    leaving.socket.shutdown(socket.SHUT_WR)
    cluster.settle()

    unlock(cluster)

    replies = read(leaving, count)
    assert replies[0].startswith(b"-UNAVAILABLE")
    assert replies[-1].startswith(b"-")
    assert cluster.names == ["source"]
