"""Long and large scripts run in large transactions, while other scripts continue or wait."""

import itertools
import random
import socket

import msgspec
import pytest

from raftcache.gateway.redis.backend.database_locks import MustWaitError
from raftcache.gateway.redis.scripts import attempts, scheduler
from raftcache.gateway.redis.scripts.messages import SMALL_CALLS
from raftcache.gateway.redis.scripts.sandbox.scratch.budget import SMALL_KEYS
from raftcache.limits import GROUP_OPS_MAX
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, OK, has_reply, is_write, mentions, run
from tests.support.redis_gateway import Wire, command
from tests.support.waiting import wait_until

from .calls import array, script

pytestmark = pytest.mark.slow

LONG = f"for n = 0, {SMALL_CALLS} do redis.call('exists', 'none') end "
"""Lua code that makes a script exceed the number of commands allowed in an optimistic run."""
INCREMENT = "return redis.call('incr', 'a')"
MANY = ELEMENTS_MAX + 1


def is_step(name):
    return lambda request: request.get("step") == name


def transactions(cluster):
    """Return the databases of each large transaction, and whether it has locked them."""
    begins = filter(is_step("begin"), cluster.writes)
    return [(sorted(begin["databases"]), not begin["read_only"]) for begin in begins]


def lock(cluster, database):
    """Lock a database as another gateway would, and return the function that unlocks it."""
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[database])
    return lambda: cluster.store.ask("redis_transaction", step="abort", transaction=1)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (INCREMENT, []),
        (LONG + "return 1", [([0], False)]),
        (LONG + "return 1 + redis.call('del', 'none')", [([0], False)]),
        (LONG + INCREMENT, [([0], False), ([0], True)]),
        ("redis.call('set', 'b', 1) " + LONG + INCREMENT, [([0], True)]),
        (
            "redis.call('set', 'a', 7) " + LONG + "redis.call('select', 3) " + INCREMENT,
            [([0], True), ([0, 3], True)],
        ),
        (
            LONG + "redis.call('select', 3) return 1 + redis.call('dbsize')",
            [([0], False), ([0, 3], False)],
        ),
    ],
    ids=["small", "reads", "no change", "late write", "early write", "SELECT", "listing"],
)
def test_a_script_locks_only_what_it_must(cluster, source, expected):
    assert cluster.wire.ask("EVAL", source, 0) == b":1\r\n"
    assert transactions(cluster) == expected


def test_a_large_script_keeps_its_place_in_a_pipeline(wire):
    sent = [["EVAL", INCREMENT, 0], ["EVAL", LONG + INCREMENT, 0], ["INCR", "a"]] * 2

    assert wire.ask_all(sent) == [b":%d\r\n" % count for count in range(1, 7)]


@pytest.mark.parametrize("changed", ["watched", "other"])
def test_a_large_transaction_with_a_script_checks_its_watches(cluster, changed):
    run(cluster.wire, f"WATCH watched; SET {changed} 1")
    queued = [["EVAL", INCREMENT, 0], *[["INCR", "a"]] * SMALL_CALLS]

    reply = cluster.wire.ask_all([["MULTI"], *queued, ["EXEC"]])[-1]

    counts = array(*(b":%d" % (number + 1) for number in range(len(queued))))
    assert reply == (b"*-1\r\n" if changed == "watched" else counts)
    assert ("a" in cluster.names) == (changed == "other")


@pytest.mark.parametrize(
    "call",
    [
        f"redis.call('zremrangebyscore', 'z', 1, {MANY})",
        "redis.call('zremrangebyrank', 'z', 1, -2)",
        f"redis.call('zpopmax', 'z', {MANY})",
        f"redis.call('lmpop', 2, 'none', 'l', 'left', 'count', {MANY})",
        f"#redis.call('srandmember', 's', {MANY}), #redis.call('srandmember', 's', -{MANY})",
        (
            f"(function() for _, m in ipairs(redis.call('spop', 's', {MANY})) do"
            " redis.call('sadd', 'popped', m) end return 1 end)()"
        ),
    ],
    ids=["by score", "by rank", "ZPOPMAX", "LMPOP", "SRANDMEMBER", "SPOP"],
)
def test_a_command_in_a_script_can_have_any_number_of_elements(wire, real_redis, call):
    members = range(MANY + 5)
    fills = {
        "z": ["ZADD", "z", *(number for number in members for _ in range(2))],
        "l": ["RPUSH", "l", *members],
        "s": ["SADD", "s", *members],
    }
    [fill] = [fill for key, fill in fills.items() if f"'{key}'" in call]
    sent = [["FLUSHALL"], ["MULTI"], fill, ["EVAL", "return 1", 0], ["EXEC"]]
    sent += [["EVAL", f"return {{{call}}}", 0], ["ZRANGE", "z", 0, -1], ["LRANGE", "l", 0, -1]]
    sent += [["SCARD", "s"], ["SINTERCARD", 2, "s", "popped"]]

    with Wire(real_redis) as real:
        assert wire.ask_all(sent) == real.ask_all(sent)


def test_jobs_with_random_ids_are_fetched_in_bulk(cluster):
    choose = random.Random(1)
    ids = [f"{choose.getrandbits(32):x}-{choose.getrandbits(32):x}" for _ in range(4_000)]
    cluster.wire.ask("MSET", *(part for name in ids for part in (f"job:{name}", 1)))
    cluster.wire.ask("RPUSH", "queue", *ids[:SMALL_KEYS])
    cluster.forget_requests()
    source = """
        local count = 0
        for _, id in ipairs(redis.call('lrange', 'queue', 0, -1)) do
            count = count + redis.call('get', 'job:' .. id)
            redis.call('del', 'job:' .. id, 'job:' .. id .. ':logs')
        end
        return count
    """

    assert cluster.wire.ask("EVAL", source, 0) == b":%d\r\n" % SMALL_KEYS
    assert len({repr(request.get("do")) for request in cluster.node.requests}) < SMALL_KEYS / 20


@pytest.mark.parametrize(
    ("encode", "decoded"),
    [
        (str, "ARGV[1]"),
        (lambda name: msgspec.msgpack.encode(["job:", name, {}, 1]), "cmsgpack.unpack(ARGV[1])[2]"),
    ],
    ids=["plain", "MessagePack"],
)
def test_scripts_with_a_random_id_each_fetch_their_keys_together(cluster, encode, decoded):
    choose = random.Random(1)
    ids = [f"{choose.getrandbits(64):x}" for _ in range(8_000)]
    cluster.wire.ask("MSET", *(part for name in ids[1:] for part in (f"job:{name}", 1)))
    source = f"return redis.call('exists', 'job:' .. {decoded})"
    malformed = [b"\x92\x01", b"\x91\xa1\xff", b"\x91\xdd\xff\xff\xff\xff", b"\x91" * 1_000]
    queued = [["EVAL", source, 0, encode(name), *malformed] for name in ids[:60]]
    cluster.forget_requests()

    reply = cluster.wire.ask_all([["MULTI"], *queued, ["EXEC"]])[-1]

    assert reply == array(b":0", *[b":1"] * 59)
    assert len({repr(request.get("do")) for request in cluster.node.requests}) < 15


@pytest.mark.parametrize("numbers", ["1, 4000", "4000, 1, -1"])
def test_numbered_keys_are_fetched_in_bulk(cluster, numbers):
    cluster.wire.ask("MSET", *(part for n in range(1, 4_000, 2) for part in (f"k{n}", 1)))
    source = f"local s = 0 for n = {numbers} do s = s + redis.call('exists', 'k' .. n) end return s"

    assert cluster.wire.ask("EVAL", source, 0) == b":2000\r\n"
    assert len({repr(request.get("do")) for request in cluster.node.requests}) < 400


@pytest.mark.parametrize("database", [0, JOBS])
def test_only_the_scripts_that_write_to_a_locked_database_wait(cluster, database):
    writer, reader = cluster.connect(database), cluster.connect(database)
    unlock = lock(cluster, database)
    writer.send(command(*script("INCR a")) * 2)
    wait_until(lambda: any(map(is_step("locks"), list(cluster.node.requests))))

    assert reader.ask(*script("GET a")) == array(b"$-1")
    assert reader.ask("EVAL", LONG + "return 1", 1, "lock") == b":1\r\n"
    assert cluster.connect(1).ask(*script("INCR a")) == array(b":1")
    assert not has_reply(writer)
    unlock()
    assert [writer.read(), writer.read()] == [array(b":1"), array(b":2")]


@pytest.mark.parametrize(
    ("lock_count", "seconds", "expected"),
    [
        (attempts.WAITS_MAX, 10**6, []),
        (attempts.WAITS_MAX + 1, 0, []),
        (attempts.WAITS_MAX + 1, 10**6, [([0], True)]),
    ],
    ids=["few locks", "short locks", "starving"],
)
def test_a_script_that_keeps_waiting_for_locks_asks_for_the_lock(
    cluster, monkeypatch, lock_count, seconds, expected
):
    commit_group, commits = scheduler.commit_group, itertools.count()

    async def commit_unless_locked(backend, group, *arguments):
        if next(commits) < lock_count:
            group[0].has_written = True
            raise MustWaitError("the database is locked")
        return await commit_group(backend, group, *arguments)

    monkeypatch.setattr(scheduler, "commit_group", commit_unless_locked)
    monkeypatch.setattr(attempts, "monotonic", itertools.count(step=seconds).__next__)

    assert cluster.wire.ask("EVAL", INCREMENT, 0) == b":1\r\n"
    assert transactions(cluster) == expected


def test_a_script_whose_client_left_during_a_lock_is_not_applied(cluster):
    abandoned = cluster.connect()
    unlock = lock(cluster, 0)
    abandoned.send(command(*script("SET a old")))
    wait_until(lambda: any(map(is_step("locks"), list(cluster.node.requests))))
    # When this script returns, the first script is already waiting for the lock.
    cluster.wire.ask(*script("GET a"))
    abandoned.socket.shutdown(socket.SHUT_WR)
    cluster.settle()
    unlock()

    assert abandoned.read().startswith(b"-UNAVAILABLE")
    assert cluster.names == []


def test_an_abandoned_large_script_does_not_overwrite_a_later_write(cluster):
    abandoned = cluster.connect()
    cluster.delay(mentions("none"))
    abandoned.send(command("EVAL", LONG + "redis.call('set', 'a', 'old')", 0))
    cluster.await_delayed()
    abandoned.socket.shutdown(socket.SHUT_WR)
    assert cluster.wire.ask("SET", "a", "new") == OK

    cluster.recover()

    assert abandoned.read().startswith(b"-UNAVAILABLE")
    assert cluster.store.values == {b"redis/0/a": b"new"}


def test_a_script_runs_again_if_its_transaction_is_aborted(cluster):
    cluster.delay(is_step("commit"))
    cluster.wire.send(command("EVAL", LONG + INCREMENT, 0))
    cluster.await_delayed()
    number = list(filter(is_step("begin"), cluster.writes))[-1]["transaction"]
    cluster.store.ask("redis_transaction", step="abort", transaction=number)
    cluster.store.set(b"redis/0/a", b"10")

    cluster.recover()

    assert cluster.wire.read() == b":11\r\n"


def test_a_script_that_conflicts_under_the_write_barrier_locks_its_database(cluster):
    def is_optimistic_commit(request):
        return is_write(request) and "step" not in request

    cluster.refuse(lambda request: request["op"] == "redis_hold", "forbidden")
    cluster.before(is_optimistic_commit, {"op": "incr", "key": b"redis/0/a"})

    assert cluster.wire.ask(*script("GET a", "INCR b")).endswith(b":1\r\n")
    assert transactions(cluster) == [([0], True)]


def test_without_large_transactions_a_script_must_fit_into_one_request(cluster):
    cluster.answer(is_step("begin"), refusal("no_space", message="the disk is full"))
    too_many = f"for n = 0, {GROUP_OPS_MAX} do redis.call('set', n, 1) end"
    too_long = "local s = ('x'):rep(2^20) for n = 1, 9 do redis.call('set', n, s) end"

    assert cluster.wire.ask("EVAL", LONG + INCREMENT, 0) == b":1\r\n"
    assert b"the disk is full" in cluster.wire.ask("EVAL", too_many, 0)
    assert b"the disk is full" in cluster.wire.ask("EVAL", too_long, 0)
    assert cluster.names == ["a"]


def test_a_large_script_has_the_deadlines_and_messages_of_a_small_one(gateway, wire):
    source = """
        redis.call('set', 'b', 1, 'pxat', redis.call('pexpiretime', 'a') + 1)
        redis.call('publish', 'news', 'x')
        return {redis.call('llen', ('k'):rep(3000)), redis.call('publish', 'news', 'y')}
    """
    wire.ask("SET", "a", 1, "PXAT", 4 * 10**12)
    with gateway.wire() as subscriber:
        subscriber.ask("SUBSCRIBE", "news")

        assert wire.ask("EVAL", LONG + source, 0) == array(b":0", b":1")
        assert [subscriber.read()[-3:] for _ in range(2)] == [b"x\r\n", b"y\r\n"]
    assert wire.ask("PEXPIRETIME", "b") == b":4000000000001\r\n"
