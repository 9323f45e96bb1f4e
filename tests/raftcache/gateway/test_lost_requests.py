"""Every Redis command and HTTP route reports its outcome correctly if a request is lost.

Each request is dropped in turn, together with its retries, until the deadline passes.
"""

import hashlib
import json
import re
from contextlib import ExitStack, contextmanager
from functools import cache
from itertools import product

import msgspec
import pytest

from raftcache.client.requests.response_times import RoutingLimits
from raftcache.errors import DefiniteError, IndefiniteError
from raftcache.gateway.api.route_table import ROUTES
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.store.collections.actions import AddEntry, CreateGroup, Deliver, Push, Put, PutScores
from tests.support.lost_requests import TIMEOUTS_S, LossyNode, Prepared, check_lost_requests
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

FUTURE_S = 4_000_000_000
WRITING = "return redis.call('incrby', KEYS[1], redis.call('get', 'b'))"
READING = "return redis.call('get', KEYS[1])"
DIGESTS = {source: hashlib.sha1(source.encode()).hexdigest() for source in (WRITING, READING)}  # noqa: S324

REDIS = [
    *("APPEND a 0", "DECR a", "DECRBY a 2", "INCR a", "INCRBY a 2", "INCRBYFLOAT a 0.5"),
    *("GET a", "GETDEL a", "GETEX a EX 600", "GETRANGE a 0 1", "GETSET a 5", "MGET a b"),
    *("MSET a 5 b 6", "MSETNX x 1 y 2", "PSETEX a 600000 5", "SETEX a 600 5", "SETNX x 1"),
    *("SET a 5", "SET a 5 XX GET", "SETRANGE a 1 0", "STRLEN a", "SUBSTR a 0 1"),
    *("BITFIELD a INCRBY u8 0 1", "BITFIELD_RO a GET u8 0"),
    *("PFADD x a", "PFCOUNT x", "PFMERGE x y"),
    *("COPY a x", "DEL a b", "EXISTS a b", "MEMORY USAGE a", "MOVE a 1", "RENAME a b"),
    *("RENAMENX a x", "TOUCH a b", "TYPE a", "UNLINK a b"),
    *("EXPIRE a 600", f"EXPIREAT a {FUTURE_S}", "PEXPIRE a 600000", f"PEXPIREAT a {FUTURE_S}000"),
    *("EXPIRETIME a", "PEXPIRETIME a", "PERSIST expiring", "PTTL a", "TTL a"),
    *("DBSIZE", "FLUSHALL", "FLUSHDB", "KEYS *", "SCAN 0", "SELECT 2; RANDOMKEY"),
    *("PUBLISH a 1", "SUBSCRIBE a", "PSUBSCRIBE a*"),
    *("LPUSH list a", "RPUSH list a", "LPUSHX list a", "RPUSHX list a", "LPOP list", "RPOP list 2"),
    *("LMPOP 2 x list LEFT", "LMOVE list x LEFT LEFT", "RPOPLPUSH list x", "LTRIM list 0 0"),
    *("LSET list 0 a", "LINSERT list AFTER 1 a", "LREM list 0 1", "LPOS list 2", "LLEN list"),
    *("LINDEX list 0", "LRANGE list 0 -1"),
    *("HSET hash b 2", "HMSET hash b 2", "HSETNX hash b 2", "HDEL hash a", "HINCRBY hash a 1"),
    *("HINCRBYFLOAT hash a 0.5", "HGET hash a", "HMGET hash a b", "HEXISTS hash a", "HLEN hash"),
    *("HSTRLEN hash a", "HGETALL hash", "HKEYS hash", "HVALS hash", "HRANDFIELD hash"),
    "HSCAN hash 0",
    *("SADD set b", "SREM set a", "SMOVE set x a", "SPOP set", "SCARD set", "SISMEMBER set a"),
    *("SMISMEMBER set a b", "SMEMBERS set", "SRANDMEMBER set", "SSCAN set 0"),
    *("ZADD zset 3 c", "ZINCRBY zset 1 a", "ZREM zset a", "ZPOPMIN zset", "ZPOPMAX zset 2"),
    *("ZMPOP 2 x zset MIN", "ZREMRANGEBYRANK zset 0 0", "ZREMRANGEBYSCORE zset 1 1"),
    *("ZREMRANGEBYLEX zset - [a", "ZCARD zset", "ZCOUNT zset 1 2", "ZLEXCOUNT zset - +"),
    *("ZSCORE zset a", "ZMSCORE zset a b", "ZRANK zset a", "ZREVRANK zset a", "ZRANGE zset 0 1"),
    *("ZREVRANGE zset 0 1", "ZRANGEBYSCORE zset 1 2", "ZREVRANGEBYSCORE zset 2 1"),
    *("ZRANGEBYLEX zset - +", "ZREVRANGEBYLEX zset + -", "ZRANDMEMBER zset 0", "ZSCAN zset 0"),
    *("SDIFF set x", "SINTER set set", "SUNION set x", "SINTERCARD 1 set", "ZINTERCARD 1 zset"),
    *("SDIFFSTORE x set", "SINTERSTORE x set", "SUNIONSTORE x set", "ZRANGESTORE x zset 0 0"),
    *("ZDIFF 2 zset set", "ZINTER 2 zset set", "ZUNION 2 zset set", "ZDIFFSTORE x 2 zset set"),
    *("ZINTERSTORE x 2 zset set", "ZUNIONSTORE zset 2 zset set"),
    *("XADD stream 1-* b 2", "XDEL stream 1", "XTRIM stream MAXLEN 0", "XLEN stream"),
    *("XRANGE stream - +", "XREVRANGE stream + -", "XREAD STREAMS stream 0"),
    *("XGROUP CREATE stream x 0", "XGROUP DELCONSUMER stream read c", "XSETID stream 2"),
    *("XREADGROUP GROUP unread c STREAMS stream >", "XREADGROUP GROUP read c STREAMS stream >"),
    "XREADGROUP GROUP unread c BLOCK 0 STREAMS stream stream > >",
    *("XACK stream read 1", "XCLAIM stream read d 0 1", "XAUTOCLAIM stream read d 0 -"),
    *("XPENDING stream read", "XINFO STREAM stream"),
    *("BLPOP x list 0", "BRPOP list 0", "BLMPOP 0 1 list LEFT", "BLMOVE list x LEFT LEFT 0"),
    *("BRPOPLPUSH list x 0", "BZPOPMIN zset 0", "BZPOPMAX zset 0", "BZMPOP 0 1 zset MIN"),
    "INCR a; INCR b",
    "MULTI; INCR a; RENAME b x; EXEC",
    "MULTI; INCR a; DBSIZE; EXEC",
    "WATCH a; MULTI; INCR a; EXEC",
    "WATCH a",
]
"""Semicolons separate the commands of a pipeline."""
COLLECTIONS = {
    "list": Push([b"1", b"2", b"3"]),
    "hash": Put([b"a"], [b"1"]),
    "set": Put([b"a"]),
    "zset": PutScores([b"a", b"b"], [1.0, 2.0]),
    "stream": AddEntry(msgspec.msgpack.encode([b"a", b"1"]), 1),
}
"""The action that creates a collection of each type. The type is also the name of the key."""
CONSUMER_GROUPS = [
    CreateGroup(b"unread", bytes(16)),
    CreateGroup(b"read", bytes(16)),
    Deliver(b"read", b"c"),
]
SCRIPTS = {
    "EVAL": ["EVAL", WRITING, 1, "a"],
    "EVAL_RO": ["EVAL_RO", READING, 1, "a"],
    "EVALSHA": ["EVALSHA", DIGESTS[WRITING], 1, "a"],
    "EVALSHA_RO": ["EVALSHA_RO", DIGESTS[READING], 1, "a"],
    "SCRIPT": ["SCRIPT", "FLUSH"],
}
COMMANDS_WITHOUT_REQUESTS = {"PUBSUB", "PUNSUBSCRIBE", "UNSUBSCRIBE", "DISCARD", "UNWATCH"}

OPERATIONS = [{"op": "incr", "key": "a"}, {"op": "get", "key": "b"}]
HTTP = {
    "GET /api/v1/key/{key}": None,
    "PUT /api/v1/key/{key}": 5,
    "DELETE /api/v1/key/{key}": None,
    "POST /api/v1/key/{key}/value/{value}": None,
    "POST /api/v1/key/{key}/{value}": None,
    "GET /api/v1/keys": None,
    "POST /api/v1/incr/{key}": None,
    "POST /api/v1/batch": {"ops": OPERATIONS},
    "POST /api/v1/txn": {"then": OPERATIONS},
    "GET /api/v1/watch": None,
}
"""The body for each route."""
ROUTES_WITHOUT_KEYS = {
    *("GET /api/v1/cluster", "GET /healthz", "GET /readyz", "GET /metrics"),
    *("POST /api/v1/node", "DELETE /api/v1/node/{id}"),
}


@pytest.fixture(scope="module")
def node():
    with LossyNode() as running:
        yield running


@pytest.fixture(scope="module")
def prepared_gateway(node):
    """Return a function that resets the keys and returns a gateway with the given timeout."""

    @cache
    def start(seconds):
        timeout_ms = int(seconds * 1_000)
        running = RedisGateway([node.endpoint], timeout_ms=timeout_ms, ready_timeout_ms=timeout_ms)
        stack.enter_context(running)
        for client in (
            running._gateway.context.client,
            running._gateway._redis._state.backend.client,
        ):
            # Do not avoid the node after a timeout, because that would delay the next case.
            client._routing.options = RoutingLimits(rest_ms=0)
        return running

    def prepare(seconds):
        node.loses = lambda _request: False
        gateway = start(seconds)
        # Wait until the gateway has a session and uses the node again.
        with gateway.wire() as wire:
            wait_until(lambda: wire.ask("SET", "a", 1) == b"+OK\r\n")
        wait_until(lambda: gateway.ask("GET", "/api/v1/keys").status == 200)
        writes = [{"op": "delete_range", "prefix": b""}]
        for prefix in (b"", b"redis/0/"):
            writes += [
                {"op": "set", "key": prefix + b"a", "value": b"1"},
                {"op": "set", "key": prefix + b"b", "value": b"2"},
                {"op": "set", "key": prefix + b"expiring", "value": b"3", "ttl_ms": 600_000},
            ]
        writes.append({"op": "set", "key": b"redis/2/only", "value": b"4"})
        writes += [
            {"op": "collection", "key": b"redis/0/" + kind.encode(), "type": kind, "action": action}
            for kind, action in [*COLLECTIONS.items(), *product(["stream"], CONSUMER_GROUPS)]
        ]
        assert node.ask("txn", then=writes)["ok"]
        return gateway

    with ExitStack() as stack:
        yield prepare


def redis_result(replies):
    """Return the replies of a pipeline, or raise the client error that matches the worst reply."""
    text = b"".join(replies).decode()
    if "-UNCERTAIN" in text:
        raise IndefiniteError(text)
    if "-UNAVAILABLE" in text or "-EXECABORT" in text:
        raise DefiniteError(text)
    assert not re.search(r"^-[A-Z]", text, re.MULTILINE), text
    return text


def check_redis(node, prepared_gateway, commands, *, setup=()):
    @contextmanager
    def prepare(seconds):
        with prepared_gateway(seconds).wire() as wire:
            for arguments in setup:
                wait_until(lambda arguments=arguments: not wire.ask(*arguments).startswith(b"-"))
            yield Prepared(node, lambda: redis_result(wire.ask_all(commands)))

    check_lost_requests(prepare)


@pytest.mark.slow
@pytest.mark.parametrize("text", REDIS)
def test_a_redis_command_reports_what_has_happened(node, prepared_gateway, text):
    check_redis(node, prepared_gateway, [command.split() for command in text.split(";")])


@pytest.mark.processes
@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_reports_what_has_happened(node, prepared_gateway, name):
    setup = [["SCRIPT", "LOAD", source] for source in DIGESTS]

    check_redis(node, prepared_gateway, [SCRIPTS[name]], setup=setup)


@pytest.mark.processes
def test_a_script_with_a_reconnaissance_run_reports_what_has_happened(node, prepared_gateway):
    source = "for n = 30, 10, -1 do redis.call('incr', n) end return redis.call('get', 'a')"

    check_redis(node, prepared_gateway, [["EVAL", source, 0]])


@pytest.mark.parametrize("route", HTTP)
def test_a_route_reports_what_has_happened(node, prepared_gateway, route):
    method, path = route.format(key="a", value="5").split()
    body = None if HTTP[route] is None else json.dumps(HTTP[route]).encode()

    def call(gateway):
        answer = gateway.ask(method, path, body)
        if answer.status >= 500:
            raise (IndefiniteError if answer.status == 504 else DefiniteError)(answer.error[0])
        assert answer.status < 300, answer
        return answer.status, re.sub(rb'_(rev|ms)": ?\d+', b"", answer.body)

    @contextmanager
    def prepare(seconds):
        gateway = prepared_gateway(seconds)
        yield Prepared(node, lambda: call(gateway))

    check_lost_requests(prepare)


def test_a_node_whose_requests_are_lost_is_not_shown_as_working(node, prepared_gateway):
    gateway = prepared_gateway(TIMEOUTS_S[0])
    node.loses = lambda _request: True

    assert gateway.ask("GET", "/readyz").status == 503
    assert b'raftcache_up{node="n1"} 0.0' in gateway.ask("GET", "/metrics").body
    [shown] = json.loads(gateway.ask("GET", "/api/v1/cluster").body)["nodes"]
    assert not shown["answers"]
    node.deliver_late()


@pytest.mark.completeness
def test_every_command_and_route_has_a_case():
    names = {command.split()[0] for text in REDIS for command in text.split(";")}

    assert {*names, *SCRIPTS, *COMMANDS_WITHOUT_REQUESTS} == {
        name.decode() for name, command in COMMANDS.items() if command.uses_data
    }
    assert {*HTTP, *ROUTES_WITHOUT_KEYS} == {f"{route.method} {route.path}" for route in ROUTES}
