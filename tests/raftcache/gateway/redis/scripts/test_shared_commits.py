"""The scripts of a pipeline share commits, and many keys take few requests."""

import hashlib
import random

import pytest

from raftcache.gateway.redis.scripts import group_runs
from tests.support.effort import scaled
from tests.support.lua import needs_lua
from tests.support.redis_cluster import (
    is_write,
    names_in,
)
from tests.support.redis_gateway import Wire, command, intercept_requests

pytestmark = [pytest.mark.slow, needs_lua]

COUNT = "return redis.call('incr', KEYS[1])"
SWAP = "return redis.call('getset', KEYS[1], redis.call('get', KEYS[2]) or 7)"
EACH = "local n = 0 for _, k in ipairs({}) do n = n + redis.call({}) end return n"
LISTED = "redis.call('keys', 'k*')"


@pytest.fixture
def requests(wire, monkeypatch):
    """Return a list that tells of each request to the cluster whether it writes."""
    sent = []

    async def record(request):
        if request.op != "redis_script":  # The checks for flushed scripts depend on the time.
            sent.append(request.writes)
        return await request.send()

    intercept_requests(monkeypatch, record)
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", 1_000)
    return sent


@pytest.mark.parametrize("keys", [1, 300])
@pytest.mark.parametrize(
    "between",
    [
        [],
        [["GET", "session"], ["SET", "session", 1, "EX", 999], ["MGET", "a", "b"]],
        [["EVALSHA", "0" * 40, 0], ["EVAL", "error('no')", 0], ["INCRBY", "a", "x"]],
    ],
    ids=["only scripts", "plain commands", "errors"],
)
def test_scripts_of_a_pipeline_share_commits(wire, requests, keys, between):
    sent = [one for n in range(300) for one in (["EVAL", COUNT, 1, n % keys], *between)]

    replies = wire.ask_all(sent)

    assert replies[:: 1 + len(between)] == [b":%d\r\n" % (n // keys + 1) for n in range(300)]
    assert sum(requests) <= len(sent) / 20


def random_command(choose):
    a, b = choose.sample("abcd", 2)
    source = f"return {choose.randrange(20)}"
    return choose.choice(
        [
            *[[["EVAL", COUNT, 1, a]], [["EVAL", SWAP, 2, a, b]]] * 4,
            [["EVAL", f"return redis.call('del', '{a}', '{b}')", 0]],
            [["EVAL", "redis.call('set', KEYS[1], 'text') error('halfway')", 1, a]],
            [["EVAL_RO", "return {redis.call('dbsize'), #redis.call('keys', '*')}", 0]],
            [["EVAL", source, choose.choice([0, 0, 1, -1, "x"])]],
            [["EVALSHA", hashlib.sha1(source.encode(), usedforsecurity=False).hexdigest(), 0]],
            [["EVAL", "return (", 0]],
            [["SET", a, 5, *choose.choice([[], ["NX"], ["XX", "GET"], ["EX", 999], ["KEEPTTL"]])]],
            [[choose.choice(["GET", "INCR", "GETDEL", "PERSIST", "STRLEN"]), a]],
            [[choose.choice(["MGET", "DEL", "EXISTS", "RENAME", "COPY", "MSETNX"]), a, b]],
            [["SELECT", choose.randrange(2)]],
            [["MULTI"], ["INCR", a], ["GET", b], ["EXEC"]],
            [["WATCH", a], ["EVAL", COUNT, 1, choose.choice([a, b])], ["MULTI"], ["EXEC"]],
            [choose.choice([["SCRIPT", "FLUSH"], ["DBSIZE"], ["PING"], ["GET"]])],
        ]
    )


@pytest.mark.parametrize("seed", range(scaled(10)))
def test_a_pipeline_with_scripts_has_the_replies_of_redis(wire, real_redis, seed):
    choose = random.Random(seed)
    sent = [["FLUSHALL"], ["SCRIPT", "FLUSH"]]
    sent += [one for _ in range(400) for one in random_command(choose)]

    with Wire(real_redis) as real:
        assert wire.ask_all(sent) == real.ask_all(sent)


def test_pipelines_of_several_connections_share_a_key_and_keep_their_order(gateway, wire):
    script = "redis.call('incr', KEYS[2]) " + COUNT
    wires = [gateway.wire() for _ in range(4)]
    for number, one in enumerate(wires):
        pair = command("EVAL", script, 2, "all", number) + command("INCR", "all")
        one.send(pair * 50 if number else command("INCR", "all") * 100)

    counts = []
    for one in wires:
        with one:
            counts.append([int(one.read()[1:]) for _ in range(100)])

    assert counts == [sorted(own) for own in counts]
    assert sorted(n for own in counts for n in own) == list(range(1, 401))


def test_mget_in_a_pipeline_shares_requests(wire, requests):
    wire.ask("SET", "a", 1)

    assert wire.ask_all([["MGET", "a", "b"]] * 300) == [b"*2\r\n$1\r\n1\r\n$-1\r\n"] * 300
    assert len(requests) < 15


@pytest.mark.parametrize("other", [["MGET", "n"], ["EVAL", "return redis.call('get', 'n')", 0]])
def test_mget_of_more_than_one_reply_keeps_its_place_in_a_pipeline(wire, other):
    value = b"x" * 2**20
    wire.ask("MSET", "a", value, "n", 1)
    sent = [other, ["MGET", *"aaaaaa"], other]

    replies = wire.ask_all([*sent, ["DEL", "a"], *sent])

    assert replies[1] == b"*6\r\n" + b"$%d\r\n%b\r\n" % (len(value), value) * 6
    assert replies[5] == b"*6\r\n" + b"$-1\r\n" * 6
    assert all(reply.endswith(b"$1\r\n1\r\n") for reply in replies[::2])


@pytest.mark.parametrize("keys", [LISTED, "KEYS"])
@pytest.mark.parametrize("call", ["'del', k", "'get', k"])
def test_listed_and_declared_keys_are_fetched_together(wire, requests, keys, call):
    names = [f"k{n}" for n in range(600)]
    wire.ask("MSET", *(part for name in names for part in (name, 1)))
    declared = names * (keys == "KEYS")

    assert wire.ask("EVAL", EACH.format(keys, call), len(declared), *declared) == b":600\r\n"
    assert len(requests) < 8


def test_a_script_deletes_500_listed_keys_while_others_overwrite_them(cluster):
    wire = cluster.wire
    wire.ask("MSET", *(part for n in range(500) for part in (f"k{n}", 1)))
    earlier = len(cluster.writes)
    cluster.before(is_write, {"op": "set", "key": b"redis/0/k7", "value": b"new"})

    assert wire.ask("EVAL", EACH.format(LISTED, "'del', k"), 0) == b":500\r\n"
    assert len(cluster.writes) == earlier + 1
    assert all(map(is_write, filter(names_in, cluster.node.requests))), "a listed key was read"
    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize(
    ("body", "end", "reply"),
    [
        ("redis.call('del', k)", "", b"$-1"),
        ("redis.call('del', k)", "return #keys", b":2"),
        ("redis.call('del', k)", "redis.call('set', 'n', #keys)", b"$-1"),
        ("redis.call('del', k) break", "", b"$-1"),
        ("redis.call('getdel', k)", "", b"$-1"),
    ],
)
@pytest.mark.parametrize("listing", [LISTED, "redis.call('scan', 0)[2]"])
def test_a_script_runs_again_if_a_listed_key_is_deleted(cluster, listing, body, end, reply):
    wire = cluster.wire
    for key in (b"k1", b"k2", b"k3"):
        cluster.store.set(b"redis/0/" + key, b"1")
    cluster.before(is_write, {"op": "delete", "key": b"redis/0/k1"}, once=True)
    script = f"local keys = {listing} for _, k in ipairs(keys) do {body} end {end}"

    assert wire.ask("EVAL", script, 0) == reply + b"\r\n"
    assert len(cluster.writes) == 2
    assert wire.ask("EXISTS", "k1", "k2") == b":0\r\n"
