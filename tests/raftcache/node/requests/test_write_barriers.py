"""A write barrier delays other writes to a script's database, fairly and for a limited time."""

import pytest

from raftcache.limits import HOLD_MS_MAX
from tests.support.simulated_nodes import open_session, ready

KEY = b"redis/0/a"


def hold(cluster, node, number, hold_ms=HOLD_MS_MAX):
    return cluster.request(node, "redis_hold", hold=number, hold_ms=hold_ms, databases=[0])


def answered(cluster, call):
    cluster.run_until(lambda: call.done)
    return call.reply


def commit(cluster, node, number):
    reply = cluster.ask(node, "group", hold=number, do=[{"op": "incr", "key": KEY}])
    return reply["results"][0]["value"]


def delayed(cluster, leader, node, op, **fields):
    barriers = cluster.process(leader).server.router.barriers
    count = len(barriers.delayed)
    call = cluster.request(node, op, **fields)
    cluster.run_until(lambda: len(barriers.delayed) > count)
    return call


@pytest.mark.parametrize(
    ("op", "fields"),
    [
        ("incr", {"key": KEY}),
        ("copy", {"key": b"b", "target": KEY}),
        ("batch", {"ops": [{"op": "delete", "key": b"b"}, {"op": "delete", "key": KEY}]}),
        ("txn", {"then": [{"op": "delete", "key": KEY}]}),
        ("group", {"hold": 2, "do": [{"op": "delete", "key": KEY}]}),
        ("delete_range", {"prefix": b"redis/"}),
        ("delete_range", {"prefix": KEY}),
        ("delete_range", {"prefix": b"redis/0/", "flush": True}),
    ],
)
def test_writes_to_the_database_follow_the_commit(op, fields):
    cluster, leader, followers = ready()
    assert answered(cluster, hold(cluster, followers[0], 1))["ok"]
    write = delayed(cluster, leader, followers[1], op, **fields)

    assert commit(cluster, followers[0], 1) == 1
    assert answered(cluster, write)["ok"]


def test_reads_keepalives_and_other_keys_are_not_delayed():
    cluster, leader, _ = ready()
    session = open_session(cluster, leader)
    answered(cluster, hold(cluster, leader, 1))

    assert cluster.ask(leader, "session_keepalive", session=session)["ok"]
    assert cluster.ask(leader, "get", key=KEY)["ok"]
    assert cluster.ask(leader, "incr", key=b"redis/1/a")["ok"]
    assert cluster.process(leader).server.router.barriers.current is not None


def test_barriers_and_writes_take_turns():
    cluster, leader, followers = ready()
    answered(cluster, hold(cluster, leader, 1))
    second = hold(cluster, leader, 2)
    delayed(cluster, leader, leader, "incr", key=KEY)

    assert not second.done
    assert commit(cluster, leader, 1) == 1
    assert answered(cluster, second)["ok"]
    assert cluster.ask(followers[0], "get", key=KEY)["value"] == b"2"
    assert commit(cluster, leader, 2) == 3


@pytest.mark.parametrize("end", ["time", "release", "transfer"])
def test_a_barrier_without_a_commit_ends(end):
    cluster, leader, _ = ready()
    answered(cluster, hold(cluster, leader, 1))
    write = delayed(cluster, leader, leader, "incr", key=KEY)

    if end == "release":
        assert answered(cluster, hold(cluster, leader, 1, 0))["ok"]
        assert cluster.process(leader).server.router.barriers.current is None
    elif end == "transfer":
        cluster.request(leader, "leader_transfer", admin=True)

    assert answered(cluster, write)["value"] == 1


@pytest.mark.parametrize(
    ("sign", "count", "revision", "holds"),
    [
        ("=", 2, {}, True),
        ("=", 1, {}, False),
        ("=", 2, {"max_create_rev": 2}, True),
        ("=", 2, {"max_create_rev": 1}, False),
        ("<", 100_001, {"max_create_rev": 2}, True),
        ("<", 2, {"max_create_rev": 2}, False),
        ("=", 100_000, {"max_create_rev": 2}, False),
        ("=", 100_001, {"max_create_rev": 2}, None),
        (">", 0, {"max_create_rev": 2}, None),
    ],
)
def test_a_group_compares_the_keys_of_a_range(sign, count, revision, holds):
    cluster, leader, _ = ready()
    for key in (b"a", b"b", b"c", b"a"):
        cluster.ask(leader, "incr", key=key)
    compare = {"key": b"a", "end": b"c", "field": "count", "cmp": sign, "to": count, **revision}

    for op in ("get", "incr"):
        reply = cluster.ask(leader, "group", compare=[compare], do=[{"op": op, "key": b"z"}])
        assert reply.get("succeeded") is holds
    assert not cluster.ask(leader, "txn", compare=[compare])["ok"]


def test_a_key_that_expires_under_a_barrier_fails_the_conditions_of_its_commit():
    cluster, leader, (follower, _) = ready()
    cluster.ask(leader, "set", key=b"redis/0/b", value=b"", ttl_ms=300)
    assert answered(cluster, hold(cluster, leader, 1))["ok"]
    cluster.run_until(lambda: not cluster.ask(leader, "get", key=b"redis/0/b")["found"])
    compare = {"key": b"redis/0/", "end": b"redis/0/z", "field": "count", "cmp": "=", "to": 1}

    reply = cluster.ask(
        follower, "group", hold=1, compare=[compare], do=[{"op": "incr", "key": KEY}]
    )

    assert reply["succeeded"] is False
    assert not cluster.ask(leader, "get", key=KEY)["found"]
