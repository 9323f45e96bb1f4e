"""What the commit of a script checks and writes."""

import pytest

from tests.support.redis_cluster import (
    is_write,
    mentions,
    operations_in,
)
from tests.support.redis_gateway import command

from .calls import array, script

pytestmark = pytest.mark.slow

A = b"redis/0/a"
SET_A = {"op": "set", "key": A, "value": b"3"}
SET_B = {"op": "set", "key": b"redis/0/b", "value": b"3"}
DELETE_A = {"op": "delete", "key": A}
EXPIRE_A = {"op": "set_deadline", "key": A, "ttl_ms": 999_000}


@pytest.mark.parametrize(
    ("text", "change", "reply", "attempts"),
    [
        ("SET a 2", SET_A, b"+OK", 1),
        ("SET a 2", DELETE_A, b"+OK", 1),
        ("DEL a", SET_A, b":1", 1),
        ("DEL a", DELETE_A, b":0", 2),
        ("DEL b", SET_B, b":1", 2),
        ("SET a 2 KEEPTTL", EXPIRE_A, b"+OK", 1),
        ("PERSIST a", EXPIRE_A, b":1", 2),
        ("EXPIRE a 5 NX", EXPIRE_A, b":0", 2),
        ("EXPIRE a 5", EXPIRE_A, b":1", 1),
        ("SET a 2 XX", DELETE_A, b"$-1", 2),
        ("GETDEL a", SET_A, b"$1\r\n3", 2),
        ("GETSET a 2", SET_A, b"$1\r\n3", 2),
    ],
)
def test_a_commit_checks_only_what_the_script_has_learned(cluster, text, change, reply, attempts):
    cluster.store.set(A, b"1")
    cluster.before(is_write, change, once=True)

    assert cluster.wire.ask(*script(text, "SET done 1")) == array(reply, b"+OK")
    assert len(cluster.writes) == attempts


@pytest.mark.parametrize("exists", [False, True])
def test_a_commit_of_a_single_string_does_not_overwrite_a_concurrent_write(cluster, exists):
    if exists:
        cluster.store.set(A, b"1")
    cluster.before(is_write, SET_A, once=True)

    cluster.wire.ask("EVAL", "redis.call('set', 'a', (redis.call('get', 'a') or 0) + 1)", 1, "a")

    assert cluster.store.values == {A: b"4"}


def test_a_script_that_only_reads_sees_one_state(cluster):
    cluster.wire.ask("MSET", "a", 1, "b", 1)
    cluster.before(mentions("a"), SET_A, SET_B, once=True)
    source = "return {redis.call('get', 'b'), redis.call('get', 'a')}"

    assert cluster.wire.ask("EVAL", source, 0) == command(3, 3)


def test_a_watched_key_that_changes_right_before_the_commit_discards_a_script(cluster):
    cluster.wire.ask("WATCH", "a")
    cluster.before(is_write, SET_A, once=True)
    increment = ["EVAL", "redis.call('set', 'b', (redis.call('get', 'b') or 0) + 1)", 1, "b"]

    assert cluster.wire.ask_all([["MULTI"], increment, ["EXEC"]])[-1] == b"*-1\r\n"
    assert cluster.names == ["a"]


@pytest.mark.parametrize(
    ("commands", "values", "write_count"),
    [
        (["INCR a", "INCR b", "INCRBY a 5", "DECR a"], [b"5", b"1"], 2),
        (["INCR a", "COPY a b", "INCR a", "INCR b"], [b"2", b"2"], 4),
        (["INCR b", "INCR a", "RENAME a b", "INCR b"], [None, b"2"], 4),
        (["INCR a", "APPEND a 0", "INCR a"], [b"11", None], 1),
        ([f"SET a {-(2**62)}", *[f"INCRBY a {2**62}"] * 2], [b"%d" % 2**62, None], 1),
        ([f"APPEND a {'x' * 99}", "EXPIRE a 99", "INCR b"], [b"x" * 99, b"1"], 2),
    ],
)
def test_the_writes_of_a_short_string_are_committed_as_one(cluster, commands, values, write_count):
    cluster.wire.ask(*script(*commands))

    assert [cluster.store.values.get(key) for key in (A, b"redis/0/b")] == values
    assert [len(operations_in(request)) for request in cluster.writes] == [write_count]


def test_a_repeated_expiry_does_not_separate_the_writes_of_a_collection(cluster):
    cluster.wire.ask(*script("HSET a f 1", "EXPIRE a 50", "HSET a g 2", "EXPIRE a 999"))

    [[put, expiry]] = map(operations_in, cluster.writes)
    assert (put["op"], expiry) == ("collection", EXPIRE_A)


def test_a_script_counts_the_keys_that_it_has_overwritten_once(cluster):
    cluster.wire.ask("MSET", "a", 1, "b", 1)

    reply = cluster.wire.ask(
        *script("MSET a 2 c 2", "DBSIZE", "DEL b c", "DBSIZE", "GET b", "GET a")
    )

    assert reply == array(b"+OK", b":3", b":2", b":1", b"$-1", b"$1\r\n2")
    assert cluster.names == ["a"]


def test_a_scan_in_a_script_continues_behind_a_page_that_the_script_has_deleted(cluster):
    cluster.wire.ask("MSET", "a", 1, "b", 1, "c", 1)

    reply = cluster.wire.ask(*script("DEL a b", "SCAN 0 COUNT 2"))

    assert (reply, cluster.names) == (b"*2\r\n:2\r\n*2\r\n$1\r\n0\r\n" + command("c"), ["c"])
