"""Blocking pops on busy keys need no read, share their commits, and keep all guarantees."""

import math

import pytest

from raftcache.gateway.redis.blocking import busy_keys, unacknowledged, waiters
from raftcache.operations import HELD_PREFIX
from raftcache.store.apply import elements
from tests.support.fake_node import refusal
from tests.support.redis_cluster import (
    JOBS,
    OK,
    Cluster,
    is_write,
    mentions,
    operations_in,
    run,
    send,
)
from tests.support.redis_gateway import command
from tests.support.waiting import BOUND_S, wait_until

NULL = b"*-1\r\n"


@pytest.fixture(autouse=True)
def lasting_lengths(monkeypatch):
    monkeypatch.setattr(busy_keys, "FRESH_SECONDS", math.inf)


def await_acknowledged(cluster):
    wait_until(lambda: not any(key.startswith(HELD_PREFIX) for key in cluster.store.values))


def make_busy(cluster, left="1 2 3", database=0):
    """Make the list `q` a busy key with a blocking pop, and return the connection.

    Afterwards, the list contains the elements in ``left``.
    """
    wire = cluster.connect(database)
    assert run(wire, f"RPUSH q 0 {left}; BLPOP q 0")[1] == command("q", 0)
    await_acknowledged(cluster)
    assert wire.ask("SET", "after", 1) == OK
    cluster.await_answered(is_write)
    cluster.node.requests.clear()
    return wire


def start(cluster, text, database=0):
    """Send a blocking command on a new connection, and wait until the gateway has queued it."""
    wire = cluster.connect(database)
    waiting = cluster.gateway._gateway._redis._state.waiters.roles
    cluster.settle()
    before = len(waiting)
    send(wire, text)
    wait_until(lambda: len(waiting) > before)
    cluster.settle()
    return wire


def is_stat(request):
    return any(operation["op"] == "stat" for operation in operations_in(request))


def pops_per_write(cluster):
    return [count for write in cluster.writes if (count := repr(write).count("'hold'"))]


def stall_writes(cluster, database=0):
    cluster.delay(mentions("stalled"))
    send(cluster.connect(database), "SET stalled 1")
    cluster.await_delayed()


@pytest.mark.parametrize(
    ("fill", "pop"),
    [
        ("RPUSH q 1 2 3", "BRPOP none q other 0"),
        ("RPUSH q 1 2 3 4 5", "BLMPOP 0 1 q LEFT COUNT 2"),
        ("RPUSH q 1 2 3", "BLMOVE q target LEFT LEFT 0"),
        ("ZADD q 1 a 2 b 3 c", "BZPOPMIN q 0"),
    ],
)
def test_only_the_first_pop_needs_a_read(cluster, fill, pop):
    run(cluster.wire, f"{fill}; {pop}")
    cluster.delay(is_stat)

    run(cluster.wire, f"{pop}; {pop}")

    assert "q" not in cluster.names


@pytest.mark.parametrize("database", [0, JOBS])
def test_pops_share_a_commit_in_the_order_of_their_arrival(cluster, database):
    make_busy(cluster, database=database)
    stall_writes(cluster, database)
    workers = [start(cluster, "BLPOP q 0", database) for _ in range(4)]

    cluster.recover()

    assert [worker.read() for worker in workers[:3]] == [command("q", n) for n in (1, 2, 3)]
    assert pops_per_write(cluster) == [3]


@pytest.mark.parametrize("database", [0, JOBS])
def test_an_acknowledgement_shares_the_next_commit(cluster, monkeypatch, database):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", 0)
    monkeypatch.setattr(unacknowledged, "COLLECT_SECONDS", BOUND_S)
    wire = cluster.connect(database)
    run(wire, "RPUSH q 1; BLPOP q 0")
    cluster.settle()

    assert wire.ask("SET", "done", 1) == OK

    assert [operation["op"] for operation in operations_in(cluster.writes[-1])] == ["set", "delete"]
    assert cluster.names == ["done"]


@pytest.mark.parametrize("code", ["over_quota", "internal"])
def test_an_acknowledgement_survives_the_refusal_of_its_commit(cluster, monkeypatch, code):
    with monkeypatch.context() as patches:
        patches.setattr(unacknowledged, "COLLECT_SECONDS", BOUND_S)
        run(cluster.wire, "RPUSH q 1; BLPOP q 0")
        cluster.settle()
    cluster.refuse(mentions("done"), code)

    assert cluster.wire.ask("SET", "done", 1).startswith(b"-")

    wait_until(lambda: not cluster.names)


@pytest.mark.parametrize("emptying", ["BLPOP q 0", "DEL q"])
def test_an_idle_worker_stops_writing(cluster, emptying):
    wire = make_busy(cluster, "1")
    run(wire, emptying)

    assert [wire.ask("BLPOP", "none", "q", 0.001) for _ in range(3)] == [NULL] * 3
    assert pops_per_write(cluster) == [1]


def test_an_earlier_key_is_preferred_to_a_busy_key(cluster):
    wire = make_busy(cluster)

    replies = run(wire, "RPUSH high a; BLPOP high q 0; BLPOP high q 0")

    assert replies[1:] == [command("high", "a"), command("q", 1)]


def test_a_pop_on_a_busy_key_does_not_overtake_a_blocked_command(cluster):
    wire = make_busy(cluster)
    blocked = start(cluster, "BLPOP high 0")
    wire.ask("BLPOP", "none", 0.001)
    cluster.delay(is_stat)
    wire.ask("RPUSH", "high", "a")
    send(wire, "BLPOP high q 0")
    cluster.settle()

    cluster.recover()

    assert wire.read() == command("q", 1)
    assert blocked.read() == command("high", "a")


def test_a_pop_that_finds_nothing_is_blocked_and_keeps_its_place(cluster):
    wire = make_busy(cluster, "1")
    wire.ask("DEL", "q")
    stall_writes(cluster)
    first, second = start(cluster, "BLPOP q other 0"), start(cluster, "BLPOP q 0")
    send(wire, "ZADD other 1 a; RPUSH q a b")

    cluster.recover()

    assert (first.read(), second.read()) == (command("q", "a"), command("q", "b"))


@pytest.mark.parametrize("is_busy", [False, True])
def test_pops_that_overfill_a_shared_reply_still_hold_their_elements(cluster, monkeypatch, is_busy):
    monkeypatch.setattr(elements, "RESULT_BYTES_MAX", 1_500)
    monkeypatch.setattr(busy_keys, "KEYS_MAX", int(is_busy))
    values = ["a" * 1_000, "b" * 1_000]
    make_busy(cluster, " ".join(values))
    stall_writes(cluster)
    workers = [start(cluster, "BLPOP none q 0") for _ in values]
    cluster.await_answered(lambda _request: True)

    cluster.recover()

    assert [worker.read() for worker in workers] == [command("q", value) for value in values]
    assert "redis_transaction" not in {write["op"] for write in cluster.writes}


def test_the_element_of_a_client_that_leaves_is_requeued(cluster):
    wire = make_busy(cluster)
    cluster.delay(is_write)
    send(wire, "BLPOP q 0")
    cluster.await_delayed()
    wire.close()
    cluster.settle()

    cluster.recover()
    cluster.await_answered(lambda request: "give_back" in repr(request))
    await_acknowledged(cluster)

    assert cluster.wire.ask("LRANGE", "q", 0, -1) == command(1, 2, 3)


def test_a_worker_waits_through_an_outage(cluster):
    worker = make_busy(cluster, database=JOBS)
    with cluster.losing_majority_after_a_write():
        send(worker, "BLPOP q 0")
    cluster.pass_deadlines(2)

    cluster.recover()

    assert worker.read() == command("q", 1)
    assert worker.ask("LRANGE", "q", 0, -1) == command(2, 3)


def test_a_pop_on_an_emptied_key_times_out_during_a_lock(cluster):
    wire = make_busy(cluster)
    wire.ask("DEL", "q")
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[0])

    assert wire.ask("BLPOP", "q", 0.001) == NULL


def test_lengths_expire_and_their_number_is_limited(monkeypatch):
    keys = busy_keys.BusyKeys()
    result = {"members": [b"a"], "length": 5}
    for number in range(busy_keys.KEYS_MAX + 1):
        keys.note({"key": b"%d" % number}, result)
    monkeypatch.setattr(busy_keys, "FRESH_SECONDS", 0)
    keys.note({"key": b"2"}, result)

    assert list(map(keys.length_of, (b"0", b"1", b"2"))) == [0, 5, 0]


def test_idle_workers_time_out_while_many_pops_wait_for_a_lock(monkeypatch):
    monkeypatch.setattr(waiters, "POPS_MAX", 1)
    with Cluster() as cluster:
        wire = make_busy(cluster, database=JOBS)
        wire.ask("RPUSH", "other", "a")
        cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[JOBS])
        first = start(cluster, "BLPOP other 0", JOBS)
        cluster.await_answered(lambda request: request.get("step") == "locks")
        second = start(cluster, "BLPOP q 0", JOBS)

        assert wire.ask("BLPOP", "none", 0.001) == NULL

        cluster.store.ask("redis_transaction", step="abort", transaction=1)
        assert (first.read(), second.read()) == (command("other", "a"), command("q", 1))


def test_a_move_that_waits_for_memory_does_not_stop_other_workers(cluster):
    wire, other = cluster.connect(JOBS), cluster.connect(JOBS)
    move = "BLMOVE rq:queue started LEFT LEFT 0"
    run(wire, f"RPUSH other a; RPUSH rq:queue 1 2; {move}")
    cluster.answer(mentions("started"), refusal("over_quota", "no", has_job_reserve=True))
    send(wire, move)
    cluster.await_answered(lambda request: request.get("job_write") == "worker")

    assert other.ask("BLPOP", "other", 0) == command("other", "a")

    cluster.recover()
    assert wire.read() == b"$1\r\n2\r\n"


def test_a_pop_that_fills_a_shared_reply_does_not_fail_other_writes(cluster, monkeypatch):
    monkeypatch.setattr(elements, "RESULT_BYTES_MAX", 1_000)
    wire = make_busy(cluster, "a" * 1_000)
    stall_writes(cluster)
    worker = start(cluster, "BLPOP q 0")
    send(wire, "HINCRBY h n 1; HINCRBYFLOAT h n 0.5")
    cluster.settle()

    cluster.recover()

    assert worker.read() == command("q", "a" * 1_000)
    assert (wire.read(), wire.read()) == (b":1\r\n", b"$3\r\n1.5\r\n")
