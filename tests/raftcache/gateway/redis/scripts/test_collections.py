"""Scripts use collections as in Redis, and read only the pages and keys that they need."""

import random

import msgspec
import pytest

from raftcache.gateway.redis.scripts import group_runs
from raftcache.gateway.redis.scripts.steps import Responder
from raftcache.limits import GROUP_OPS_MAX
from raftcache.store.collections.actions import ELEMENTS_MAX, Push, Ranks, RemoveRange
from tests.support.effort import scaled
from tests.support.fake_node import refusal
from tests.support.redis_cluster import (
    is_hold,
    is_write,
    names_in,
    operations_in,
)
from tests.support.redis_gateway import RedisGateway, Wire

from ..comparison import Comparison
from ..random_collections import FORMS_BY_TYPE, RandomCollections
from .calls import CALL_ALL

pytestmark = pytest.mark.slow

SIZE = 3_000
FORMS = [
    *("LPUSH {l} {m}", "RPUSH {l} {m} {m}", "LPOP {l} {c}", "RPOP {l} {c}", "LINDEX {l} {r}"),
    *("LRANGE {l} {r} {r}", "LSET {l} {r} {m}", "LREM {l} -1 {m}", "LPOS {l} {m}", "LLEN {l}"),
    *("LINSERT {l} BEFORE {m} {m}", "LTRIM {l} {c} -{c}", "LMOVE {l} {l} LEFT RIGHT"),
    *("LMOVE {l} {l} RIGHT LEFT", "LMPOP 3 none {l} {l} LEFT COUNT {c}"),
    *("COPY {l} {l} REPLACE", "RENAME {l} moved;RENAME moved {l}", "EXPIRE {l} 9999 NX"),
    *("HSET h {m} {c} {m} {c}", "HDEL h {m} {m}", "HMGET h {m} {m} {m}", "HINCRBY h {m} 1"),
    *("HLEN h", "TYPE h", "GET h", "PERSIST {l}", "HGET {l} {m}", "LPOP h"),
]


def fill(wire, size=SIZE):
    members = [f"m{number}" for number in range(size)]
    fields = [part for member in members for part in (member, 1)]
    wire.ask_all([["RPUSH", "a", *members], ["RPUSH", "b", *members], ["HSET", "h", *fields]])


def random_script(choose):
    texts = []
    for form in choose.choices(FORMS, k=choose.randint(1, 12)):
        first, *parts = form.split("{")
        for part in parts:
            values = {
                "l": choose.choice("ab"),
                "m": f"m{choose.randrange(SIZE + 100)}",
                "c": choose.choice([1, 2, 70, 150]),
                "r": choose.randrange(-SIZE, SIZE),
            }
            first += f"{values[part[0]]}{part[2:]}"
        texts += first.split(";")
    return ["EVAL", CALL_ALL, 0, *texts]


@pytest.mark.parametrize("seed", range(scaled(2)))
def test_random_commands_in_scripts_get_the_replies_of_redis(gateway, real_redis, seed):
    commands = RandomCollections(f"{seed}", scripted=0.6, types=list(FORMS_BY_TYPE), others=0.3)
    with Comparison(gateway.redis_port, real_redis, 2 + seed % 2, commands) as comparison:
        comparison.run(40, pipeline=20)
        comparison.end_transactions()
        comparison.send(commands.read_all())


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_scripts_on_large_collections_get_the_replies_of_redis(wire, real_redis, seed):
    choose = random.Random(seed)
    members = [f"m{number}" for number in range(SIZE + 100)]
    state = [["LRANGE", "a", 0, -1], ["LRANGE", "b", 0, -1], ["HMGET", "h", *members]]
    with Wire(real_redis) as real:
        real.ask("FLUSHALL")
        fill(real)
        fill(wire)
        for _ in range(10):
            scripts = [random_script(choose) for _ in range(3)]
            assert wire.ask_all(scripts) == real.ask_all(scripts), scripts
        assert wire.ask_all(state) == real.ask_all(state)


@pytest.fixture
def reads(monkeypatch):
    """Return a list that records the result size, in bytes, of each read for a script."""
    sizes = []
    read = Responder.read

    async def measure(answers, operations):
        results = await read(answers, operations)
        sizes.append(len(msgspec.msgpack.encode(results)))
        return results

    monkeypatch.setattr(Responder, "read", measure)
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", 1_000)
    return sizes


def test_a_script_reads_few_pages_of_a_large_collection(wire, reads):
    fill(wire, 10_000)
    texts = ["LMOVE a b LEFT RIGHT", "LINDEX a 5000", "HMGET h m10 m5000 m7000", "HSET h m3 2"]

    reply = wire.ask("EVAL", CALL_ALL, 3, "a", "b", "h", *texts)

    assert reply.split()[2:5:2] == [b"m0", b"m5001"]
    assert len(reads) <= 5
    assert sum(reads) < 30_000  # The three keys contain about 250,000 bytes.


def test_the_size_of_a_collection_includes_the_pages_that_a_script_has_not_read(wire):
    fill(wire)

    in_script = wire.ask("EVAL", "return redis.call('memory', 'usage', 'h')", 0)

    assert in_script == wire.ask("MEMORY", "USAGE", "h")


def test_a_script_scans_by_type(wire):
    wire.ask_all([["RPUSH", "a", 1], ["SET", "b", 1], ["RPUSH", "c", 1]])
    script = "redis.call('set', 'c', 1) redis.call('rpush', 'd', 1)"

    reply = wire.ask("EVAL", script + " return redis.call('scan', 0, 'type', 'list')[2]", 0)

    assert reply == b"*2\r\n$1\r\na\r\n$1\r\nd\r\n"


def test_a_script_runs_again_if_a_collection_changes_between_its_pages(cluster):
    wire = cluster.wire
    fill(wire)
    push = {
        "op": "collection",
        "key": b"redis/0/a",
        "type": "list",
        "action": Push([b"new"], left=True),
    }
    cluster.before(lambda request: "'mod_rev':" in repr(request), push, once=True)

    reply = wire.ask("EVAL", CALL_ALL, 0, "LLEN a", "LINDEX a 1500", "INCR runs")

    assert reply == b"*3\r\n:3001\r\n$5\r\nm1499\r\n:1\r\n"


def test_a_script_that_only_reads_needs_no_hold_beside_a_writer(cluster):
    wire = cluster.wire
    fill(wire)
    push = {"op": "collection", "key": b"redis/0/a", "type": "list", "action": Push([b"new"])}
    cluster.refuse(is_hold, "forbidden")
    cluster.before(names_in, push)

    reply = wire.ask("EVAL_RO", CALL_ALL, 0, "LINDEX a 1500", "HGET h m2000", "LINDEX a 500")

    assert reply == b"*3\r\n$5\r\nm1500\r\n$1\r\n1\r\n$4\r\nm500\r\n"


def test_a_commit_returns_no_elements_and_has_only_changes(cluster):
    wire = cluster.wire
    fill(wire)
    replies = cluster.record_replies(is_write)

    wire.ask("EVAL", CALL_ALL, 0, "LPOP a 100", "LPOP none", "HDEL h none", "LMOVE a b LEFT LEFT")

    committed = replies[-1]["results"][0]["results"]
    assert [result["members"] for result in committed] == [None, None]


@pytest.mark.parametrize("count", [-2, -1, 0, 1, 2])
def test_lrem_in_a_script_changes_a_long_list_as_in_redis(wire, real_redis, count):
    elements = list(range(SIZE))
    elements[5] = elements[1_500] = elements[-5] = "thrice"
    texts = [f"LREM a {count} {element}" for element in (1_000, "thrice", "none", 0, SIZE - 1)]
    sent = [["FLUSHALL"], ["RPUSH", "a", *elements]]
    sent += [["EVAL", CALL_ALL, 0, "LPUSH a new", *texts, "LPUSH a newer"], ["LRANGE", "a", 0, -1]]

    with Wire(real_redis) as real:
        assert wire.ask_all(sent) == real.ask_all(sent)


def test_the_nodes_do_not_repeat_the_search_of_lrem(cluster):
    fill(cluster.wire)

    cluster.wire.ask("EVAL", CALL_ALL, 0, "LREM a 0 none", "LREM a 1 m1500")

    commit = list(filter(names_in, cluster.writes))[-1]
    [action] = [write["action"] for write in operations_in(commit)]
    assert msgspec.convert(action, RemoveRange) == RemoveRange(Ranks(1_500, 1_500))


def test_undeclared_keys_are_read_ahead(wire, reads):
    wire.ask_all([["HSET", f"job:{number}", "data", 1] for number in range(100, 400)])
    script = """
        local sum = 0
        for n = 100, 399 do
            sum = sum + redis.call('hget', 'job:' .. n, 'data')
            sum = sum + redis.call('exists', 'job:' .. n .. ':lock')
        end
        return sum
    """

    assert wire.ask("EVAL", script, 0) == b":300\r\n"
    assert len(reads) < 30


def test_a_listing_shows_that_the_neighbours_of_a_key_are_missing(wire, reads):
    wire.ask("EVAL", CALL_ALL, 0, "GET job", "DEL job:logs", "GET job:lock", "GET job:parent")

    assert len(reads) == 1


def test_a_key_that_was_read_ahead_as_missing_is_checked(cluster):
    wire = cluster.wire
    cluster.before(is_write, {"op": "set", "key": b"redis/0/b", "value": b"5"}, once=True)

    assert wire.ask("EVAL", CALL_ALL, 0, "GET a", "INCR b") == b"*2\r\n$-1\r\n:6\r\n"


def test_a_script_changes_nothing_if_the_nodes_do_not_support_one_of_its_reads(cluster):
    wire = cluster.wire
    error = refusal("unsupported", message="upgrade all nodes")
    cluster.answer(lambda request: "collection_read" in repr(request), error)

    with RedisGateway([cluster.node.endpoint]) as new, new.wire() as other:
        assert b"upgrade all nodes" in other.ask("EVAL", CALL_ALL, 1, "l", "SET a 1", "LPUSH l 1")
    assert wire.ask("DBSIZE") == b":0\r\n"


def test_a_script_publishes_with_its_commit(gateway, wire):
    with gateway.wire() as subscriber:
        subscriber.ask("SUBSCRIBE", "news")

        reply = wire.ask("EVAL", CALL_ALL, 0, "PUBLISH news a", "PUBLISH news b", "PUBSUB NUMPAT")

        assert reply == b"*3\r\n:1\r\n:1\r\n:0\r\n"
        assert [subscriber.read()[-3:] for _ in range(2)] == [b"a\r\n", b"b\r\n"]


def test_a_script_adds_more_elements_one_by_one_than_a_commit_has_operations(wire):
    """This is how Dramatiq requeues the messages of a dead worker."""
    count = max(GROUP_OPS_MAX, ELEMENTS_MAX) + 1
    script = """
        for n = 1, ARGV[1] do
            redis.call('rpush', 'list', n)
            redis.call('sadd', 'set', n)
        end
        return redis.call('lpop', 'list')
    """

    assert wire.ask("EVAL", script, 0, count) == b"$1\r\n1\r\n"
    assert wire.ask("LRANGE", "list", 0, -1).split()[2::2] == [
        b"%d" % number for number in range(2, count + 1)
    ]
    assert wire.ask("SCARD", "set") == b":%d\r\n" % count


REPEATED = [
    *("LPUSH l {m}", "RPUSH l {m} {m}", "RPUSHX l {m}", "LPOP l", "RPOP l 2", "RPOPLPUSH k l"),
    *("LPUSH k {m}", "LMPOP 2 k l LEFT", "COPY l k REPLACE", "DEL l", "EXPIRE l 9999"),
    *("HSET h {m} {n}", "HSETNX h {m} {n}", "HDEL h {m}", "SADD s {m}", "SREM s {m}"),
    *("SMOVE s t {m}", "SADD t {m}", "ZADD z {n} {m}", "ZADD z GT {n} {m}", "ZADD z NX {n} {m}"),
    *("ZINCRBY z {n} {m}", "ZREM z {m}", "ZPOPMIN z", "ZPOPMAX z"),
]


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_repeated_writes_of_scripts_leave_the_collections_of_redis(wire, real_redis, seed):
    choose = random.Random(seed)
    state = [
        *(["LRANGE", key, 0, -1] for key in "kl"),
        *(["SMISMEMBER", key, *"abcd"] for key in "st"),
        *(["HMGET", "h", *"abcd"], ["ZRANGE", "z", 0, -1, "WITHSCORES"], ["PERSIST", "l"]),
    ]
    with Wire(real_redis) as real:
        real.ask("FLUSHALL")
        for _ in range(60):
            forms = choose.choices(choose.sample(REPEATED, 5), k=20)
            texts = [form.format(m=choose.choice("abcd"), n=choose.randrange(9)) for form in forms]
            sent = [["EVAL", CALL_ALL, 0, *texts], *state]
            assert wire.ask_all(sent) == real.ask_all(sent), texts
