"""Commands on collections that need several requests, and their limits."""

import random
from itertools import chain

import pytest
import redis

from raftcache.errors import Compacted, NoLeader
from raftcache.gateway.redis.chunking import element_reads, large_transactions
from raftcache.limits import KEY_BYTES_MAX
from raftcache.store.apply import list_searches
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.memory_node import MemoryNode
from tests.support.redis_gateway import RedisGateway, intercept_requests
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
MANY = 2 * ELEMENTS_MAX + 7
NAMES = [b"%06d" % number for number in range(MANY)]
LARGE = {b"%02d" % number: bytes([number]) * MIB for number in range(20)}
"""Data that exceeds the size limit of a node's reply."""


@pytest.fixture
def r(gateway, wire):
    with redis.Redis("127.0.0.1", gateway.redis_port, socket_timeout=BOUND_S) as client:
        yield client


@pytest.fixture
def requests(monkeypatch):
    """Return a list that records the gateway's requests on collections.

    Before each request is sent, the list's ``before`` hook is awaited with the request's number.
    """

    class Requests(list):
        async def before(self, _count):
            pass

    async def handle(request):
        operations = request.fields.get("do") or request.fields.get("ops") or [{"op": request.op}]
        if operations[0]["op"].startswith("collection"):
            seen.append(request)
            await seen.before(len(seen))
        return await request.send()

    seen = Requests()
    intercept_requests(monkeypatch, handle)
    return seen


def fail_at(requests, position, error):
    async def before(count):
        if count == position:
            raise error

    requests.clear()
    requests.before = before


@pytest.mark.parametrize("count", [ELEMENTS_MAX, ELEMENTS_MAX + 1])
def test_a_write_takes_one_revision_within_and_beyond_the_limit_of_a_request(cluster, count):
    before = cluster.store.rev
    with redis.Redis("127.0.0.1", cluster.gateway.redis_port, socket_timeout=BOUND_S) as r:
        assert r.rpush("list", *NAMES[:count]) == count
        assert r.lpop("list", count) == NAMES[:count]
        assert r.hset("hash", mapping=dict.fromkeys(NAMES[:count], 1)) == count
        assert r.hdel("hash", *NAMES[:count]) == count

    assert cluster.store.rev == before + 4
    assert cluster.names == []


def test_a_list_is_written_and_popped_in_chunks(r):
    assert r.lpushx("list", *NAMES) == 0
    assert r.lpush("list", *NAMES) == MANY
    assert r.rpushx("list", *NAMES) == 2 * MANY

    assert r.lrange("list", 0, -1) == NAMES[::-1] + NAMES
    assert r.rpop("list", MANY - 1) == NAMES[:0:-1]
    assert r.lmpop(2, "none", "list", direction="LEFT", count=10**9) == [
        b"list",
        [*NAMES[::-1], NAMES[0]],
    ]
    assert r.lpop("list", 10**9) is None
    assert r.lmpop(2, "none", "list", direction="LEFT", count=10**9) is None


def test_a_hash_is_written_and_read_in_chunks(r):
    r.hset("hash", NAMES[-1], "old")

    assert r.hset("hash", mapping={name: name for name in NAMES}) == MANY - 1
    assert r.hmget("hash", [b"none", *NAMES]) == [None, *NAMES]
    assert r.hmget("none", NAMES) == [None] * MANY
    assert r.hdel("hash", b"none", *NAMES[1:]) == MANY - 1
    assert r.hgetall("hash") == {NAMES[0]: NAMES[0]}


def test_members_in_the_order_of_their_scores_need_fewer_chunks(r, monkeypatch):
    sent = []

    async def handle(request):
        sent.append(request)
        return await request.send()

    def requests_of(*command):
        sent.clear()
        assert r.execute_command(*command) == MANY - 2
        return len(sent)

    intercept_requests(monkeypatch, handle)
    pairs = list(enumerate(NAMES[2:], 1))
    scattered = requests_of("ZADD", "a", *chain(*random.Random(1).sample(pairs, len(pairs))))
    in_order = requests_of("ZADD", "b", *chain(*pairs))
    for key in "ab":
        r.zadd(key, {"first": 0, "last": MANY})
    by_rank = requests_of("ZREMRANGEBYRANK", "a", 1, -2)
    by_score = requests_of("ZREMRANGEBYSCORE", "b", "(0", MANY - 1)

    assert 2 * max(in_order, by_rank, by_score) < scattered
    assert r.zrange("a", 0, -1) == r.zrange("b", 0, -1) == [b"first", b"last"]


@pytest.mark.parametrize("count", [ELEMENTS_MAX + 1, MANY - 1, 10**9, -MANY - 1])
def test_many_random_fields_are_read_in_chunks(r, count):
    r.hset("hash", mapping={name: name for name in NAMES})

    found = r.hrandfield("hash", count)

    assert len(found) == (-count if count < 0 else min(count, MANY))
    assert set(found) <= set(NAMES)
    assert (len(set(found)) == len(found)) == (count > 0)


def test_large_elements_work_beyond_the_size_of_a_request_and_a_reply(r):
    assert r.rpush("list", *LARGE.values()) == r.hset("hash", mapping=LARGE) == len(LARGE)

    with r.pipeline(transaction=False) as pipeline:
        pipeline.hgetall("hash").llen("list").lrange("list", 1, -1).rpush("list", "last")
        replies = pipeline.hmget("hash", list(LARGE)).execute()

    values = list(LARGE.values())
    assert replies == [LARGE, len(LARGE), values[1:], len(LARGE) + 1, values]
    assert dict(r.hscan_iter("hash")) == LARGE
    assert r.lpop("list", len(LARGE)) == values


@pytest.mark.parametrize(
    "command",
    [
        ("RPUSH", "string", *NAMES),
        ("HDEL", "string", *NAMES),
        ("HMGET", "string", *NAMES),
        ("LPOP", "string", MANY),
        ("HRANDFIELD", "string", -MANY),
    ],
    ids=lambda command: command[0],
)
def test_a_large_command_on_another_type_is_refused(wire, command):
    replies = wire.ask_all([["SET", "string", 1], command, ["GET", "string"]])

    assert replies[1].startswith(b"-WRONGTYPE")
    assert replies[2] == b"$1\r\n1\r\n"


def test_a_large_read_begins_again_if_the_leader_has_lost_its_tree(r, requests):
    r.rpush("list", *LARGE.values())
    fail_at(requests, 4, Compacted("the tree is gone"))

    assert r.lrange("list", 0, -1) == list(LARGE.values())


def test_a_reply_has_a_maximum_size(r, monkeypatch):
    r.hset("hash", mapping=LARGE)
    with pytest.raises(redis.ResponseError, match="would exceed 256 MiB"):
        r.hrandfield("hash", -(2**62))

    monkeypatch.setattr(element_reads, "ELEMENT_REPLY_BYTES_MAX", 18 * MIB)
    with pytest.raises(redis.ResponseError, match="would exceed 18 MiB"):
        r.hgetall("hash")


@pytest.mark.parametrize("position", [1, 2])
def test_an_interrupted_write_changes_nothing(wire, requests, position):
    fail_at(requests, position, NoLeader("no leader"))

    assert wire.ask("RPUSH", "list", *NAMES).startswith(b"-UNAVAILABLE")
    assert wire.ask("EXISTS", "list") == b":0\r\n"


@pytest.mark.parametrize(
    ("elements", "read"),
    [(NAMES, ("LPOP", "k", MANY)), (list(LARGE.values()), ("LRANGE", "k", 0, -1))],
    ids=["many", "large"],
)
def test_a_transaction_deletes_a_list_only_if_it_can_return_it(r, monkeypatch, elements, read):
    r.rpush("k", *elements)
    size = sum(map(len, elements))

    monkeypatch.setattr(large_transactions, "TRANSACTION_REPLY_BYTES_MAX", size - 1)
    with pytest.raises(redis.ResponseError, match="nothing was changed"):
        r.pipeline().execute_command(*read).delete("k").execute()
    monkeypatch.setattr(large_transactions, "TRANSACTION_REPLY_BYTES_MAX", size)

    assert r.pipeline().execute_command(*read).delete("k").execute()[0] == elements
    assert r.dbsize() == 0


def test_a_transaction_replaces_a_collection_that_exceeds_a_request(r):
    r.sadd("k", "old")

    assert r.pipeline().delete("k").sadd("k", *NAMES).scard("k").execute() == [1, MANY, MANY]


def test_a_split_transaction_reads_many_and_large_collections(r, endpoints, monkeypatch):
    monkeypatch.setattr(large_transactions, "TRANSACTION_REPLY_BYTES_MAX", MIB)
    r.hset("large", mapping=LARGE)
    r.rpush("list", "a", "b")

    with (
        RedisGateway(endpoints, large_transactions="split") as splitting,
        redis.Redis("127.0.0.1", splitting.redis_port, socket_timeout=BOUND_S) as client,
        client.pipeline() as transaction,
    ):
        transaction.lindex("list", 0).hgetall("large").lindex("list", 1)
        for name in NAMES[:ELEMENTS_MAX]:
            transaction.hlen(name)
        replies = transaction.execute()

    assert replies == [b"a", LARGE, b"b", *[0] * ELEMENTS_MAX]


@pytest.mark.parametrize(
    "command",
    [
        ("RPUSH", "k", "small", "large"),
        ("LSET", "k", 0, "large"),
        ("LINSERT", "k", "AFTER", "small", "large"),
        ("HSET", "k", "small", "large"),
        ("HSETNX", "k", "large", "small"),
        ("HINCRBY", "k", "large", 1),
    ],
    ids=lambda command: command[0],
)
def test_an_element_is_limited_like_a_value(wire, command):
    reply = wire.ask(*[bytes(MIB + 1) if word == "large" else word for word in command])

    assert reply.startswith(b"-ERR")
    assert b"limit" in reply


@pytest.mark.parametrize("common", [b"", b"x" * (KEY_BYTES_MAX + 1)], ids=["short", "long"])
def test_a_scan_returns_each_lasting_field_once_beside_writes(r, common):
    chance = random.Random(1)
    lasting = [common + name for name in NAMES[:400:2]]
    r.hset("hash", mapping=dict.fromkeys(lasting, 1))
    found = []
    cursor = 0
    while True:
        cursor, page = r.hscan("hash", cursor, count=7)
        assert len(page) <= 7
        found += page
        other = common + chance.choice(NAMES[1:400:2])
        if not r.hdel("hash", other):
            r.hset("hash", other, 1)
        if not cursor:
            break

    assert [field for field in found if field in lasting] == lasting


@pytest.mark.parametrize("pattern", ["0001*", "*5", "00?1[0-3]*", "none*"])
def test_a_scan_with_a_pattern_finds_the_fields_that_redis_finds(r, real_redis, pattern):
    with redis.Redis("127.0.0.1", real_redis) as real:
        real.flushall()
        for client in (r, real):
            client.hset("hash", mapping={name: name for name in NAMES[:1500]})

        assert dict(r.hscan_iter("hash", pattern, 50)) == dict(real.hscan_iter("hash", pattern))


@pytest.mark.parametrize(("search", "reply"), [("LREM k 1 a", b":1"), ("LPOS k a", b":0")])
def test_more_searches_than_a_request_allows_work(monkeypatch, search, reply):
    monkeypatch.setattr(list_searches, "SEARCHED_BYTES_MAX", 1)
    searches = [search.split()] * 5
    with MemoryNode() as node, RedisGateway([node.endpoint]) as gateway, gateway.wire() as wire:
        push = ["RPUSH", "k", *"a" * 10]
        transaction = [["MULTI"], ["INCR", "n"], *searches, ["EXEC"]]

        *_, executed, later = wire.ask_all([push, *transaction, ["INCR", "n"]])

        assert (executed, later) == (b"*6\r\n:1\r\n" + (reply + b"\r\n") * 5, b":2\r\n")
        assert wire.ask_all(searches) == [reply + b"\r\n"] * 5


def test_a_list_that_exceeds_one_reply_drains_in_a_pipeline(r):
    for value in LARGE.values():
        r.rpush("k", value)

    drained = r.pipeline(transaction=False).set("a", 1).lrange("k", 0, -1).delete("k").execute()

    assert drained == [True, list(LARGE.values()), 1]
