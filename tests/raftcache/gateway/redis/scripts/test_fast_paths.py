"""Scripts have the same replies and leave the same data with and without their fast paths."""

import random
from typing import NamedTuple

import pytest

from raftcache.gateway.redis.scripts import commit, program
from raftcache.gateway.redis.scripts.messages import Details
from raftcache.gateway.redis.scripts.prediction import Predictor
from tests.support.redis_cluster import Cluster, operations_in

from . import general_paths
from .calls import script

pytestmark = pytest.mark.slow

IDS = [f"{random.Random(number).getrandbits(128):032x}" for number in range(3_000)]
FEW = IDS[:30]
JOBS = [["SET", f"job:{name}", name] for name in FEW[::2]]
LIST = ["RPUSH", "list", *IDS]
HASH = ["HSET", "hash", *IDS]
# A value begins with the name of the next field, and is long, so that the hash has many pages.
CHAIN = ["HSET", "hash", *(part for n in range(800) for part in (IDS[n], IDS[n + 1] * 65))]
READS = {
    b"+string\r\n": "GET {}",
    b"+list\r\n": "LRANGE {} 0 -1",
    b"+hash\r\n": "HGETALL {}",
    b"+zset\r\n": "ZRANGE {} 0 -1 WITHSCORES",
}
GET_JOBS = """
    local values = {}
    for n, id in ipairs(ARGV) do values[n] = redis.call('GET', 'job:' .. id) end
    return values
"""
FINISH_JOB = "return {redis.call('GET', 'job:' .. ARGV[1]), redis.call('INCR', 'done:' .. ARGV[1])}"
GET_FIELD = "return redis.call('HGET', 'hash', ARGV[1])"
FOLLOW_FIELDS = """
    local field = ARGV[1]
    for _ = 1, 60 do field = redis.call('HGET', 'hash', field):sub(1, 32) end
    return field
"""
WORKLOADS = {
    "scattered keys": [*JOBS, script(*(f"GET job:{name}" for name in sorted(FEW, reverse=True)))],
    "keys of an ID": [*JOBS, *(["EVAL", FINISH_JOB, 0, name] for name in FEW[:6])],
    "IDs in the arguments": [*JOBS, ["EVAL", GET_JOBS, 0, *FEW]],
    "neighbouring keys": [*JOBS, script(*(f"GET job:{name}" for name in sorted(FEW)))],
    "recurring keys and pages": [script("INCR a", "RPUSH lock x", "TTL lock")] * 6,
    "members of the next calls": [
        *(HASH, ["MULTI"]),
        *(["EVAL", GET_FIELD, 0, name] for name in FEW),
        ["EXEC"],
    ],
    "members that were received": [
        *(HASH, ["RPUSH", "list", *FEW]),
        script("LRANGE list 0 -1", *(f"HDEL hash {name}" for name in FEW)),
    ],
    "adjacent pages": [LIST, script(*["LPOP list 50"] * 20)],
    "pages in bulk": [CHAIN, ["EVAL", FOLLOW_FIELDS, 0, IDS[0]]],
    "writes of elements": [
        script("RPUSH l a", "RPUSH l b c", "LPUSH l d", "LPUSH l e", "RPOP l", "RPOP l", "GET l"),
        script("HSET h a 1", "HSET h a 2 b 3 c 4", "HSETNX h a 5", "HDEL h b", "HDEL h c"),
        script("ZADD z 1 a", "ZADD z 2 a 3 b", "COPY z y", "ZADD z 4 c", "ZINCRBY z 1 a"),
    ],
    "expiries between writes": [
        script("HSET a f 1", "EXPIRE a 900", "HSET a f 2", "EXPIRE a 800", "HSET a g 3"),
        script("HSET b x 1 y 2", "HDEL b x", "EXPIRE b 900", "HDEL b y", "HSET b z 3"),
        script("RPUSH c x", "EXPIRE c 900", "COPY c d", "EXPIRE c 800", "PERSIST c"),
        script("RPUSH e x", "EXPIRE e 900", "RENAME e f", "RPUSH e y", "EXPIRE e 800"),
        script("RPUSH g x", "EXPIRE g 900", "EXPIRE g 800 XX", "EXPIRE g 700", "RPUSH g y"),
        script("RPUSH h x", "EXPIRE h 900", "EXPIRE h 0", "RPUSH h y"),
    ],
    "writes of strings": [
        script("SET a 1 EX 900", "INCR a", "APPEND a 0", "INCR b", "COPY b c", "INCR b"),
        script("INCR a", "INCR a", "EXPIRE b 900", "SET b 1", "DEL c", "INCR c"),
    ],
    "a single string": [script("GET a", f"SET a {number}") for number in range(3)],
    "removals from a long list": [
        [*LIST, IDS[900]],
        script(f"LREM list 1 {IDS[700]}", f"LREM list -1 {IDS[900]}", "LREM list 0 missing"),
    ],
}


class Outcome(NamedTuple):
    replies: list[bytes]
    data: dict[str, tuple[bytes, int]]
    requests: int
    writes: int


def value_and_rough_ttl(wire, key):
    read = READS[wire.ask("TYPE", key)].format(key)
    return wire.ask(*read.split()), round(int(wire.ask("TTL", key)[1:]), -2)


def outcome_of(cluster, commands):
    cluster.reset()
    replies = [cluster.wire.ask(*command) for command in commands]
    requests = len(cluster.node.requests)
    writes = sum(len(operations_in(request)) for request in cluster.writes)
    data = {key: value_and_rough_ttl(cluster.wire, key) for key in cluster.names}
    return Outcome(replies, data, requests, writes)


def run_workloads():
    with Cluster() as cluster:
        return {name: outcome_of(cluster, commands) for name, commands in WORKLOADS.items()}


@pytest.fixture(scope="module")
def fast():
    return run_workloads()


@pytest.fixture(scope="module")
def general():
    switch_off = f"import {general_paths.__name__} as paths; paths.switch_off_fast_paths(); "
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(program, "_RUN_LAUNCHER", switch_off + program._RUN_LAUNCHER)
        patch.setattr(Predictor, "recurring", general_paths.nothing)
        patch.setattr(Predictor, "details", lambda _: Details())
        patch.setattr(commit, "_as_one_set", lambda *_: None)
        return run_workloads()


@pytest.mark.parametrize("name", WORKLOADS)
def test_fast_paths_change_no_reply_and_no_data(fast, general, name):
    assert not any(reply.startswith(b"-") for reply in general[name].replies)
    assert general[name].data
    assert fast[name].replies == general[name].replies
    assert fast[name].data == general[name].data


def test_the_general_paths_need_more_requests_and_writes(fast, general):
    assert fast["IDs in the arguments"].requests < general["IDs in the arguments"].requests
    assert fast["writes of elements"].writes < general["writes of elements"].writes
