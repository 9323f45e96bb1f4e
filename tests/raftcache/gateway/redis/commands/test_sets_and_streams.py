"""Behaviour of sets and streams that the comparison of random commands with Redis cannot check.

This includes random results, IDs that depend on the clock, large collections and limits.
"""

import pytest
import redis

from raftcache.gateway.redis.commands.collections import streams
from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.lua import needs_lua
from tests.support.redis_gateway import Wire
from tests.support.waiting import BOUND_S

MIB = 1024 * 1024
NAMES = [b"%06d" % number for number in range(ELEMENTS_MAX + 50)]


@pytest.fixture
def r(gateway, wire):
    with redis.Redis("127.0.0.1", gateway.redis_port, socket_timeout=BOUND_S) as client:
        yield client


@pytest.mark.slow
@needs_lua
def test_random_pops_return_each_member_once_also_in_scripts_and_transactions(r):
    members = NAMES[:300]
    r.sadd("set", *members)

    popped = [r.spop("set"), *r.spop("set", 9), *r.pipeline().spop("set", 40).execute()[0]]
    popped += r.eval("return redis.call('spop', KEYS[1], 50)", 1, "set")

    assert sorted([*popped, *r.smembers("set")]) == members
    assert len(popped) == 100
    assert sorted(popped) not in (members[:100], members[-100:])


@pytest.mark.slow
def test_random_members_come_with_their_scores(r):
    r.zadd("zset", {name: int(name) for name in NAMES[:100]})

    with Wire(r.get_connection_kwargs()["port"]) as wire:
        lines = wire.ask("ZRANDMEMBER", "zset", -200, "WITHSCORES").split()

    assert len(lines[2::4]) == 200
    assert list(map(int, lines[2::4])) == list(map(int, lines[4::4]))


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "ZREMRANGEBYRANK zset 5 -6",
        f"ZREMRANGEBYSCORE zset (4 {len(NAMES) - 6}",
        f"ZREMRANGEBYLEX zset [000005 ({len(NAMES) - 5:06}",
    ],
)
def test_a_large_range_of_a_sorted_set_is_removed_in_parts(r, command):
    assert r.zadd("zset", {name: int(name) for name in NAMES}) == len(NAMES)

    assert r.execute_command(*command.split()) == len(NAMES) - 10
    assert r.zrange("zset", 0, -1) == NAMES[:5] + NAMES[-5:]


def test_ids_follow_the_clock_and_never_go_back(r, monkeypatch):
    times = iter([5, 5, 9, 7])
    monkeypatch.setattr(streams, "unix_ms", lambda: next(times))

    ids = [r.xadd("stream", {"a": 1}, maxlen=0) for _ in range(4)]

    assert ids == [b"5-0", b"5-1", b"9-0", b"9-1"]
    assert (r.xlen("stream"), r.type("stream")) == (0, b"stream")


def test_approximate_trimming_and_the_last_ids_are_those_of_redis(wire, real_redis):
    largest = 2**64 - 1
    commands = [
        *(f"XADD s MAXLEN ~ 220 {number} a 1" for number in range(1, 451)),
        *("XLEN s", "XTRIM s MINID ~ 300", "XTRIM s MAXLEN ~ 0 LIMIT 99", "XTRIM s MINID ~ 350"),
        *("XLEN s", "XTRIM s MAXLEN ~ 0", f"XADD s {largest}-{largest - 1} a 1", "XADD s * a 1"),
        *("XADD s * a 1", f"XREAD STREAMS s {largest}-{largest}", f"XRANGE s {largest} +"),
    ]
    pipeline = [command.split() for command in ["DEL s", *commands]]

    with Wire(real_redis) as real:
        assert wire.ask_all(pipeline)[1:] == real.ask_all(pipeline)[1:]


@pytest.mark.parametrize("rest", ["STREAMS a 0", "COUNT 2 BLOCK 0 streams a streams 0 $"])
def test_the_keys_of_xread_are_those_of_redis(wire, real_redis, rest):
    command = ["COMMAND", "GETKEYS", "XREAD", *rest.split()]

    with Wire(real_redis) as real:
        assert wire.ask(*command) == real.ask(*command)


def test_approximate_trimming_keeps_few_large_entries(r):
    for _ in range(5):
        r.xadd("stream", {"result": bytes(5_000)}, maxlen=2)

    assert r.xlen("stream") == 2


@pytest.mark.slow
def test_streams_that_exceed_a_reply_are_read_completely(r, wire):
    value = bytes(MIB - 100)
    for name in "ab" * 5:
        r.xadd(name, {"field": value})

    assert wire.ask("XREAD", "STREAMS", "a", "none", "b", 0, 0, 0).count(value) == 10
    assert wire.ask("XREAD", "BLOCK", 0, "STREAMS", "a", "b", 0, "$").count(value) == 5
    assert wire.ask("XREVRANGE", "a", "+", "-").count(value) == 5


@pytest.mark.parametrize(
    "command",
    ["SADD k a large", "ZADD k 1 large", "XADD k * a large", f"BITFIELD k SET u8 #{MIB} 1"],
)
def test_a_command_that_exceeds_the_limit_of_a_value_is_refused(wire, command):
    reply = wire.ask(*[bytes(MIB + 1) if word == "large" else word for word in command.split()])

    assert reply.startswith(b"-ERR")
    assert b"limit" in reply
    assert wire.ask("EXISTS", "k") == b":0\r\n"


def test_an_entry_has_room_for_the_largest_value_and_short_fields(wire):
    encoding_bytes = 15
    rest = bytes(STREAM_ENTRY_EXTRA_BYTES - encoding_bytes)
    command = ("XADD", "k", "1-1", "a", bytes(MIB), "b")

    assert b"limits.value" in wire.ask(*command, rest + b"x")
    assert wire.ask(*command, rest) == b"$3\r\n1-1\r\n"


def test_a_bit_field_can_end_the_largest_value(wire):
    assert wire.ask("BITFIELD", "k", "INCRBY", "u8", f"#{MIB - 1}", 7) == b"*1\r\n:7\r\n"
    assert wire.ask("STRLEN", "k") == b":%d\r\n" % MIB
