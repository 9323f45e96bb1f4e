"""The flags of notify-keyspace-events: comparisons with Redis, and how the cluster stores them."""

import re
from random import Random

import pytest
from msgspec.structs import force_setattr

from raftcache.common.formats.redis_databases import NOTIFICATION_FLAGS_KEY
from raftcache.gateway.redis.execution.server import configuration
from raftcache.gateway.redis.pubsub.flags import VALID_FLAGS
from tests.support.notifications import event, is_watch, received, subscribe
from tests.support.redis_cluster import OK, is_write, run
from tests.support.redis_gateway import RedisGateway, Wire

SET_FLAGS = "CONFIG SET notify-keyspace-events"
GET_FLAGS = "CONFIG GET notify-keyspace-events"
PATTERNS = ["*", "*:*", "?*0*:t*", "__key*__:*", "__keyspace@0__:*", "*:expired", "*del"]
COMMANDS = [
    *("SET text {}", "DEL text list hash members scores stream", "PUBLISH news {}"),
    *("RPUSH list {}", "HSET hash f {}", "SADD members {}", "ZADD scores 1 {}"),
    *("XADD stream * f {}", "SET timer 1 PXAT 1; EXISTS timer", "PEXPIREAT text 1", GET_FLAGS),
]


def in_our_terms(messages):
    """Return the patterns, channels and texts of messages, with the events that the gateway has."""
    lines = [b" ".join(message.split()[4::2]) for message in messages]
    return [
        re.sub(rb"rpush|hset|sadd|zadd|xadd", b"changed", line)
        for line in lines
        if not re.search(rb"\b(expire|new|keymiss)\b", line)
    ]


def random_steps(random):
    for number in range(12):
        flags = "".join(random.sample(VALID_FLAGS + "KE", random.randrange(10)))
        commands = [text.format(f"{number}-{at}") for at, text in enumerate(COMMANDS)]
        commands = [*random.sample(commands, 8), f"{SET_FLAGS} '{flags}'"]
        random.shuffle(commands)
        yield "; ".join(commands if random.random() < 0.7 else ["MULTI", *commands, "EXEC"])


@pytest.mark.slow
@pytest.mark.parametrize("pattern", PATTERNS)
def test_random_flags_and_writes_match_redis(gateway, endpoints, real_redis, pattern):
    steps = list(random_steps(Random(pattern)))

    def observe(writer_port, subscriber_port):
        with Wire(writer_port) as writer, Wire(subscriber_port) as subscriber:
            run(writer, f"{SET_FLAGS} Ex; FLUSHALL")
            subscribe(subscriber, pattern)
            replies = b"".join(reply for step in steps for reply in run(writer, step))
            return re.findall(rb"events\s+\S+\r\n(.*)", replies), in_our_terms(received(subscriber))

    with RedisGateway(endpoints) as other:
        assert observe(gateway.redis_port, other.redis_port) == observe(real_redis, real_redis)


def test_config_replies_like_redis(wire, real_redis):
    with Wire(real_redis) as real:
        for flags in [*VALID_FLAGS, VALID_FLAGS, "Kg$lshzxetd", "''", "Kmnd", "K?E", "", "K more"]:
            text = f"{SET_FLAGS} {flags}; {GET_FLAGS}"
            assert run(wire, text) == run(real, text)


@pytest.mark.parametrize(
    ("flag", "text"),
    [
        ("l", "RPUSH a 1; LPOP a"),
        ("h", "HSET a f 1; HDEL a f"),
        ("s", "SADD a 1; SPOP a"),
        ("z", "ZADD a 1 m; ZREM a m"),
    ],
)
def test_the_flag_of_a_type_covers_its_last_element(gateway, wire, flag, text):
    run(wire, f"{SET_FLAGS} E{flag}")
    with subscribe(gateway.wire()) as subscriber:
        run(wire, f"{text}; MULTI; {text}; {text}; {text}; EXEC; {text.split(';')[0]}; DEL a")
        assert received(subscriber) == [event("changed", "a")] * 9


def test_a_gateway_that_is_behind_uses_the_flags_of_each_change(cluster):
    subscriber = subscribe(cluster.connect())
    cluster.delay(is_watch)
    for key, flags in enumerate(["Eg", "''", "E$", "KA"]):
        run(cluster.wire, f"{SET_FLAGS} {flags}; SET {key} 1; DEL {key}")
    cluster.store.ask("delete", key=NOTIFICATION_FLAGS_KEY)
    run(cluster.wire, "SET 4 1")
    cluster.recover()
    assert received(subscriber) == [event("del", 0), event("set", 2), event("set", 4)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "rest",
    ["PING", "EVAL 'return 1' 0", "ZADD large" + " 1 a" * 3_000, "; ".join(["GET a"] * 11_000)],
    ids=["small", "script", "large", "reads"],
)
def test_only_an_executed_transaction_sets_flags(wire, rest):
    run(wire, f"{SET_FLAGS} x; MULTI; {SET_FLAGS} g; DISCARD")
    assert run(wire, GET_FLAGS)[0].endswith(b"\nx\r\n")
    run(wire, f"MULTI; {SET_FLAGS} e; {rest}; EXEC")
    assert run(wire, GET_FLAGS)[0].endswith(b"\ne\r\n")


def test_flags_can_be_set_in_a_full_cache_and_no_command_removes_them(cluster):
    cluster.wire.ask("SET", "a", bytes(100_000))
    force_setattr(cluster.store.server.limits, "cache_bytes", 100_000)
    refusal, reply = run(cluster.wire, f"SET b 1; {SET_FLAGS} Ex")
    assert (refusal[:4], reply) == (b"-OOM", OK)
    assert b"reserved" in cluster.wire.ask("PUBLISH", "notify-keyspace-events~pinned", "A")
    assert run(cluster.wire, f"FLUSHALL; {GET_FLAGS}")[1].endswith(b"\nxE\r\n")


def test_a_gateway_that_may_not_write_accepts_enabled_events_and_warns(cluster, caplog):
    configuration._warn_once.cache_clear()
    run(cluster.wire, f"{SET_FLAGS} Egxn")
    assert "the flag n has no effect" in caplog.text
    cluster.refuse(is_write, "forbidden")
    reply, refusal = run(cluster.wire, f"{SET_FLAGS} Ex; {SET_FLAGS} Kx")
    assert (reply, refusal[:7]) == (OK, b"-NOPERM")
    assert "has asked for 'xE', but the flags stay 'gxnE'" in caplog.text
