"""Transactions that span several requests: their results, their locks, and faults between steps."""

import pytest

from raftcache.gateway.redis.chunking import atomic
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, OK, has_reply, is_write, read, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

MEMBERS = 3_000
"""A ``ZADD`` of this many members exceeds the work limit of one request."""


def is_step(name):
    return lambda request: request.get("step") == name


def large_zadd(count=MEMBERS):
    return command("ZADD", "z", *(part for n in range(count) for part in (n, n)))


def send_large(wire, *commands):
    """Send a large transaction, and leave the reply to ``EXEC`` unread."""
    wire.send(b"".join([command("MULTI"), large_zadd(), *(command(*c.split()) for c in commands)]))
    read(wire, 2 + len(commands))
    send(wire, "EXEC")


def open_transactions(cluster):
    return cluster.store.keyspace.transactions


def lock_from_elsewhere(cluster, database):
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[database])


@pytest.mark.parametrize("database", [0, JOBS])
def test_only_writes_to_the_same_database_wait_for_the_commit(cluster, database):
    owner, writer, reader = (cluster.connect(database) for _ in range(3))
    cluster.delay(is_step("commit"))
    send_large(owner, "SET k early")
    cluster.await_delayed()
    send(writer, "SET k late")

    assert run(reader, "ZCARD z; WATCH k; PUBLISH c m") == [b":0\r\n", OK, b":0\r\n"]
    assert cluster.connect(1).ask("SET", "k", "v") == OK
    assert not has_reply(writer)
    cluster.recover()

    assert (owner.read(), writer.read()) == (b"*2\r\n:3000\r\n+OK\r\n", OK)
    assert reader.ask("GET", "k") == b"$4\r\nlate\r\n"


@pytest.mark.parametrize("write", ["INCR n", "RPUSH l a", "ZADD z 1 a", "MSETNX a 1", "SETNX a 1"])
def test_write_waits_for_the_lock_of_another_gateway_and_is_applied_once(cluster, write):
    lock_from_elsewhere(cluster, 0)
    send(cluster.wire, write)
    cluster.await_answered(is_step("locks"))

    assert cluster.connect(1).ask("SET", "k", "v") == OK
    assert not has_reply(cluster.wire)
    cluster.store.ask("redis_transaction", step="abort", transaction=1)

    assert cluster.wire.read() == b":1\r\n"


def test_transaction_that_the_store_has_aborted_runs_again(cluster):
    cluster.delay(is_step("commit"))
    send_large(cluster.wire, "INCR n")
    cluster.await_delayed()
    [number] = open_transactions(cluster)
    cluster.store.ask("redis_transaction", step="abort", transaction=number)
    cluster.recover()

    assert cluster.wire.read() == b"*2\r\n:3000\r\n:1\r\n"


@pytest.mark.parametrize("step", ["begin", "execute", "commit"])
def test_step_whose_reply_is_lost_is_applied_once(cluster, step):
    seen = set()

    def lose_first_reply(_node, request):
        is_first = is_step(step)(request) and request["seq"] not in seen
        seen.add(request.get("seq"))
        return is_first

    cluster.store.trouble = lose_first_reply
    send_large(cluster.wire, "INCR n")

    assert cluster.wire.read() == b"*2\r\n:3000\r\n:1\r\n"


@pytest.mark.parametrize("step", ["execute", "commit"])
def test_full_cache_aborts_the_transaction(cluster, step):
    cluster.refuse(is_step(step), "over_quota")
    send_large(cluster.wire)

    assert cluster.wire.read().startswith(b"-OOM")
    wait_until(lambda: not open_transactions(cluster))
    assert cluster.names == []


def test_without_large_transactions_a_write_is_one_request_if_possible(cluster):
    cluster.answer(is_step("begin"), refusal("no_space", message="the disk is full"))
    cluster.wire.send(large_zadd(10_001) + large_zadd(10_000))

    assert b"the disk is full" in cluster.wire.read()
    assert cluster.wire.read() == b":10000\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("removal", "reply", "left"),
    [
        ("ZREMRANGEBYSCORE z 1 +inf", b":10999\r\n", 1),
        ("ZREMRANGEBYRANK z -10998 -2", b":10997\r\n", 3),
        ("ZPOPMIN z 10500", b"*21000\r\n$1\r\n0\r\n", 500),
        ("BZMPOP 1 2 none z MAX COUNT 20000", b"*2\r\n$1\r\nz\r\n*11000\r\n", 0),
    ],
)
@pytest.mark.parametrize("in_multi", [False, True])
def test_large_removal_takes_one_revision(cluster, removal, reply, left, in_multi):
    cluster.wire.send(large_zadd(11_000))
    cluster.wire.read()
    before = cluster.store.ask("ping")["store_rev"]

    replies = run(cluster.wire, f"MULTI; {removal}; EXEC" if in_multi else removal)

    assert replies[-1].startswith(b"*1\r\n" * in_multi + reply)
    assert cluster.wire.ask("ZCARD", "z") == b":%d\r\n" % left
    assert cluster.store.ask("ping")["store_rev"] == before + 1


@pytest.mark.slow
def test_short_transaction_with_a_large_removal_keeps_its_place_in_a_pipeline(cluster):
    cluster.wire.send(large_zadd(11_000))
    cluster.wire.read()

    replies = run(cluster.wire, "INCR n; MULTI; ZREMRANGEBYRANK z 1 -1; INCR n; EXEC; INCR n")

    assert replies[-2:] == [b"*2\r\n:10999\r\n:2\r\n", b":3\r\n"]


def test_small_removals_of_ranges_share_the_queue_of_writes(cluster):
    wires = [cluster.connect() for _ in range(4)]
    cluster.delay(is_write)
    for wire in wires:
        send(wire, "ZREMRANGEBYSCORE z 0 1")
        cluster.await_delayed()
        cluster.settle()
    cluster.recover()

    assert [wire.read() for wire in wires] == [b":0\r\n"] * len(wires)
    assert len(cluster.writes) < len(wires)


@pytest.mark.parametrize(("last", "names"), [("DEL k", ["z"]), ("GETDEL k", ["k"])])
def test_abandoned_transaction_commits_unless_it_returns_data(cluster, last, names):
    cluster.wire.ask("SET", "k", "v")
    leaving = cluster.connect()
    cluster.delay(is_step("execute"))
    send_large(leaving, last)
    cluster.await_delayed()
    leaving.close()
    cluster.settle()
    cluster.recover()

    wait_until(lambda: not open_transactions(cluster))
    assert cluster.names == names


@pytest.mark.slow
def test_transaction_lists_and_flushes_more_keys_than_one_request(cluster):
    assert cluster.wire.ask("MSET", *(n // 2 for n in range(22_000))) == OK

    reply = run(cluster.wire, "MULTI; DEL 1 2; SET new v; KEYS *; FLUSHDB; DBSIZE; EXEC")[-1]

    assert reply.startswith(b"*5\r\n:2\r\n+OK\r\n*10999\r\n")
    assert reply.endswith(b"new\r\n+OK\r\n:0\r\n")
    assert cluster.names == []


@pytest.fixture
def all_large(monkeypatch):
    """Return a function that runs a command for 101 keys in a large transaction."""
    monkeypatch.setattr(atomic, "fits_one_request", lambda _operations: False)
    monkeypatch.setattr(atomic, "TRANSACTION_KEYS_MAX", 100)
    return lambda wire, text: run(
        wire, "; ".join(["MULTI", *map(text.format, range(101)), "EXEC"])
    )[-1]


@pytest.mark.parametrize(
    "write", ["SET {} 1", "RPUSH {} a", "HSET {} a 1", "SADD {} a", "ZADD {} 1 a", "XADD {} * a 1"]
)
def test_too_many_new_keys_are_refused_without_a_lock(cluster, all_large, write):
    assert all_large(cluster.wire, write).startswith(b"-ERR at most 100 keys")
    assert cluster.writes == []


def test_member_that_exists_is_no_change(cluster, all_large):
    cluster.wire.ask("SADD", 0, "a")

    assert all_large(cluster.wire, "SADD {} a") == b"*101\r\n:0\r\n" + b":1\r\n" * 100


def test_scans_share_their_chunks(cluster, all_large):
    assert all_large(cluster.wire, "HSCAN {} 0").startswith(b"*101\r\n")
    assert len(next(filter(is_step("execute"), cluster.node.requests))["do"]) > 100


@pytest.mark.parametrize("write", ["DEL {}", "EXPIRE {} 100"])
@pytest.mark.parametrize("existing", [100, 101])
def test_too_many_existing_keys_are_refused_without_a_lock(cluster, all_large, write, existing):
    run(cluster.wire, "; ".join(f"SET {name} v" for name in [*range(existing), "other"]))

    reply = all_large(cluster.wire, write)

    assert reply.startswith(b"*101\r\n" if existing == 100 else b"-ERR at most 100 keys")
    assert any(map(is_step("begin"), cluster.writes)) == (existing == 100)


def test_memory_is_reserved_before_the_commit(cluster, monkeypatch):
    monkeypatch.setattr("raftcache.store.state.open_transactions.RESERVATION_BYTES", 10_000)
    cluster.delay(is_step("commit"))
    send_large(cluster.wire)
    cluster.await_delayed()

    [transaction] = open_transactions(cluster).values()
    assert transaction.reserved == transaction.growth
    cluster.recover()
    assert cluster.wire.read() == b"*1\r\n:3000\r\n"


def test_refusal_of_a_chunk_says_what_to_do(cluster):
    refusal = {"ok": False, "error": "over_quota", "message": "the cache is full", "applied": "no"}
    cluster.store.refuse = lambda request: refusal if is_step("execute")(request) else None
    send_large(cluster.wire)

    reply = cluster.wire.read()

    assert reply.startswith(b"-OOM ")
    assert b"put the commands that free memory first" in reply
