"""Keyspace notifications: comparisons with Redis, large changes, gaps, warnings and failovers."""

from contextlib import ExitStack

import pytest

from raftcache import Client
from raftcache.gateway.redis.pubsub.flags import NotificationFlags
from raftcache.gateway.redis.pubsub.notifications import events_of, is_unserved
from raftcache.gateway.redis.resp.replies import push
from raftcache.monitoring.subscription_warnings import subscription_warnings
from raftcache.node.requests import notifications
from raftcache.status import Status
from raftcache.store import machine
from raftcache.store.apply import flushes
from raftcache.store.state import history
from tests.support.nodes import Nodes, write_settings
from tests.support.notifications import event, is_watch, received, subscribe
from tests.support.redis_cluster import OK, read, run
from tests.support.redis_gateway import RedisGateway, Wire, command
from tests.support.waiting import BOUND_S, wait_until

MIB = 1024 * 1024


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "subscription",
    [
        ("PSUBSCRIBE", "__key*__:*"),
        ("PSUBSCRIBE", "__keyspace*:traefik*"),
        ("PSUBSCRIBE", "__keyspace@1[0-5]__:?*"),
        ("PSUBSCRIBE", "__keyspace@1__:*"),
        ("PSUBSCRIBE", "*keyevent@?__:del"),
        ("PSUBSCRIBE", "*:del"),
        ("PSUBSCRIBE", "*@1__:*"),
        ("PSUBSCRIBE", "*__key*"),
        ("SUBSCRIBE", b"__keyspace@15__:\xff\0\r\n"),
        ("SUBSCRIBE", "__keyspace@0__:"),
        ("SUBSCRIBE", "__keyevent@10__:del"),
    ],
)
def test_notifications_match_redis(gateway, real_redis, protocol, subscription):
    def observe(port):
        with Wire(port) as subscriber, Wire(port) as writer:
            assert run(writer, "FLUSHALL; CONFIG SET notify-keyspace-events KEA") == [OK, OK]
            subscriber.ask_all([("HELLO", protocol), subscription, ("SUBSCRIBE", "news")])
            for database in (0, 1, 10, 15):
                writer.ask("SELECT", database)
                for key in ("traefik/rule", "", b"\xff\0\r\n"):
                    writes = [("SET", key, 1), ("SET", key, 1), ("PUBLISH", "news", key)]
                    writes += [("SETNX", key, 2), ("MSET", key, 3, "a", 4), ("DEL", key, "a", "b")]
                    writer.ask_all([*writes, ("MULTI",), *writes, ("EXEC",)])
            return received(subscriber)

    expected = observe(real_redis)
    assert any(b"__key" in message for message in expected)
    assert observe(gateway.redis_port) == expected


@pytest.mark.parametrize(
    ("commands", "events"),
    [
        ("INCR a; INCR a; APPEND a 1; SETRANGE a 0 1; GETDEL a", "set set set set del"),
        ("RPUSH a 1 2; RPUSH a 3; BLPOP a 0; LPOP a 2", "changed changed changed del"),
        ("HSET a f 1; HDEL a other; SET a 1", "changed set"),
        ("SADD a 1; SADD a 1; DEL a; ZADD a 1 m", "changed del changed"),
        ("MULTI; XADD a * f 1; SET a 1; DEL a; SADD a 1; EXEC", "changed set del changed"),
        ("SET a 1; EXPIRE a 900; PERSIST a; GET a; EXPIRE a 0", "set del"),
        ("MULTI; " + "LPUSH a 1; " * 6 + "SET a 1; EXEC", "changed " * 6 + "set"),
        ("PFADD a 1; PFADD a 1; PFCOUNT a", "set"),
        (
            "XGROUP CREATE a g $ MKSTREAM; XREADGROUP GROUP g c STREAMS a >; XACK a g 1",
            "changed",
        ),
        ("SET a 1; FLUSHDB", "set del"),
        ("SET a 1 PX 1", "set expired"),
        ("SET a 1 PXAT 1; SET a 1 EXAT 1 GET", "set expired set expired"),
        ("SET a 1; EXPIREAT a 1; SET a 1; GETEX a PXAT 1", "set del set del"),
        ("""EVAL "redis.call('set', 'a', 1, 'pxat', 1)" 0""", "set expired"),
        ("""SET a 1; EVAL "redis.call('expireat', 'a', 1)" 0""", "set del"),
        ("SADD a 1; PEXPIRE a 1", "changed expired"),
        ("""EVAL "redis.call('hset', 'a', 'f', 1)" 0""", "changed"),
    ],
)
def test_each_change_is_one_event(gateway, wire, commands, events):
    expected = [event(name, "a") for name in events.split()]
    with subscribe(gateway.wire()) as subscriber:
        run(wire, commands)
        assert read(subscriber, len(expected)) + received(subscriber) == expected


def test_native_writes_count_only_within_a_database(gateway, endpoints):
    with subscribe(gateway.wire()) as subscriber, Client(endpoints, timeout=BOUND_S) as native:
        for key in ("a", "redis/16/a", "redis/3", "redis/03/a", "other/3/a", "redis/3/a"):
            native.set(key, "1")
        native.namespace("redis/4/").set("b", "1")
        assert received(subscriber) == [event("set", "a", 3), event("set", "b", 4)]


@pytest.mark.slow
def test_a_subscription_gets_exactly_the_changes_between_its_commands(gateway, endpoints, wire):
    with RedisGateway(endpoints) as other, subscribe(other.wire(), "news") as subscriber:
        for database in list(range(16)) * 2:
            channel = b"__keyevent@%d__:set" % database
            run(wire, f"SELECT {database}; SET before 1")
            subscriber.ask("SUBSCRIBE", channel)
            run(wire, "SET between 1; PUBLISH other 1")
            assert subscriber.read() == push(b"message", channel, b"between").resp2
            assert b"unsubscribe" in subscriber.ask("UNSUBSCRIBE")


def test_a_general_pattern_neither_gets_nor_requests_notifications(cluster):
    general = subscribe(cluster.connect(), "*")
    with subscribe(cluster.connect()) as subscriber:
        cluster.wire.ask("SET", "a", 1)
        assert received(subscriber) == [event("set", "a")]
        subscriber.ask("PUNSUBSCRIBE")
    cluster.forget_requests()
    cluster.wire.ask("SET", "a", 2)
    assert received(general) == []
    assert "notify" not in list(filter(is_watch, cluster.node.requests))[-1]


@pytest.mark.slow
def test_a_transaction_beyond_the_history_reports_every_key(gateway, wire):
    keys = [f"key{number:05}" for number in range(12_000)]
    sets = [("SET", key, 1) for key in keys]
    wire.ask("SET", "b", 1)
    with subscribe(gateway.wire()) as subscriber:
        wire.ask_all([("MULTI",), ("SADD", "a", 1), ("DEL", "b"), *sets, ("EXEC",)])
        expected = [event("changed", "a"), event("del", "b"), *(event("set", key) for key in keys)]
        assert received(subscriber) == expected


@pytest.mark.slow
def test_large_values_do_not_displace_notifications(cluster):
    subscriber = subscribe(cluster.connect())
    cluster.delay(is_watch)
    for _ in range(24):
        assert cluster.wire.ask("SET", "a", bytes(MIB)) == OK
    cluster.recover()
    assert received(subscriber) == [event("set", "a")] * 24


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_a_large_flush_publishes_nothing_as_in_redis(cluster, monkeypatch, flush):
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    run(cluster.wire, "MSET a 1 b 2 c 3")
    subscriber = subscribe(cluster.connect())
    run(cluster.wire, f"SET d 1; {flush}; SET a 1; DEL a b")
    assert received(subscriber) == [event("set", "d"), event("set", "a"), event("del", "a")]


def test_a_gap_closes_only_subscribers_of_notifications(cluster, monkeypatch, caplog):
    monkeypatch.setattr(history, "CHANGED_KEYS_BYTES_MAX", 1_000)
    monkeypatch.setattr(notifications, "UNREAD_BYTES_MAX", 1_000)
    subscriber, general = subscribe(cluster.connect()), subscribe(cluster.connect(), "*")
    cluster.wire.ask("MSET", *range(200))
    cluster.wire.ask("PUBLISH", "news", 1)
    assert subscriber.is_closed()
    assert "too far behind" in caplog.text
    assert len(received(general)) == 1
    subscriber = subscribe(cluster.connect())
    cluster.wire.ask("DEL", 0)
    assert received(subscriber) == [event("del", 0)]


@pytest.mark.parametrize(
    ("topic", "event_count", "warns"),
    [
        ((b"__keyevent@0__:expired", False), 1, False),
        ((b"__keyevent@0__:expire", False), 0, True),
        ((b"__keyevent@16__:del", False), 0, True),
        ((b"__keyevent@*__:del", False), 0, True),
        ((b"__keyevent@*__:del", True), 16, False),
        ((b"__keyevent@*__:h*", True), 0, True),
        ((b"__keyspace@0__:keyevent*", True), 5, False),
        ((b"__keyspace@?__:a", True), 50, False),
        ((b"__sentinel__:*", True), 0, False),
        ((b"app:keyevents:*", True), 0, False),
        ((b"*:*", True), 0, False),
        ((b"*:expired", True), 80, False),
        ((b"*:settings", True), 0, False),
        ((b"orders:*:expired", True), 0, False),
    ],
)
def test_which_subscriptions_are_served(topic, event_count, warns):
    assert (len(events_of(topic, NotificationFlags())), is_unserved(topic)) == (event_count, warns)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "channels",
    [
        ["__keyevent@0__:lpush"],
        ["__keyevent@0__:expire", "__keyevent@3__:hset"],
        ["__keyevent@16__:del"],
        ["__keyevent@*__:expired"],
        ["__keyspace@*__:a"],
    ],
    ids=str,
)
def test_subscribing_only_to_unpublished_events_is_refused(cluster, protocol, channels):
    wire = cluster.connect()
    wire.ask("HELLO", protocol)

    reply = wire.ask("SUBSCRIBE", *channels)

    assert reply.startswith(b"-ERR these keyspace notifications are never published")
    assert b"set, changed, del, expired, evicted" in reply
    assert wire.ask("PUBSUB", "CHANNELS") == b"*0\r\n"
    assert wire.ask("SUBSCRIBE", "news").endswith(b":1\r\n")
    assert wire.ask("SUBSCRIBE", *channels) == reply
    assert cluster.wire.ask("PUBLISH", "news", "still") == b":1\r\n"
    assert b"still" in wire.read()


@pytest.mark.parametrize(
    "channel",
    ["__keyevent@15__:changed", "__keyspace@0__:lpush", "__keyevents", "_keyevent:lpush", "news"],
)
def test_one_channel_that_can_get_messages_is_enough(cluster, channel):
    assert cluster.wire.ask("CONFIG", "SET", "notify-keyspace-events", "") == OK  # They may change.
    wire = cluster.connect()

    assert wire.ask("SUBSCRIBE", "__keyevent@0__:lpush", channel).endswith(b":1\r\n")
    assert wire.read().endswith(b":2\r\n")


def test_an_unpublished_event_is_reported_while_it_has_subscribers(cluster, caplog):
    def warnings():
        return subscription_warnings([Status.of(cluster.store.ask("status"))])

    with subscribe(cluster.connect(), b"__keyevent@0__:hset\x1b" + b"\xff" * 100):
        wait_until(warnings)
        [warning] = warnings()
        assert r"__keyevent@0__:hset\x1b\xff" in warning
        assert "set, changed, del, expired, evicted" in warning
        assert warning in caplog.text
    wait_until(lambda: not warnings())


@pytest.mark.slow
@pytest.mark.processes
def test_every_evicted_key_is_reported(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as nodes, ExitStack() as stack:
        write_settings(nodes["n1"], cache={"max_bytes": MIB})
        nodes.start()
        gateway = stack.enter_context(RedisGateway(nodes.endpoints))
        writer = stack.enter_context(gateway.wire())
        wait_until(lambda: writer.ask("PUBLISH", "a", 1) == b":0\r\n")
        subscriber = subscribe(stack.enter_context(gateway.wire()))
        for key in range(200):
            assert writer.ask("SET", key, bytes(20_000), "EX", 3_600) == OK
        gone = [key for key in range(200) if writer.ask("DEL", key) == b":0\r\n"]

        assert gone
        evictions = [message for message in received(subscriber) if b"evicted" in message]
        assert sorted(evictions) == sorted(event("evicted", key) for key in gone)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_notifications_arrive_once_and_in_order_through_a_failover(tmp_path, fault):
    with Nodes(tmp_path) as nodes, ExitStack() as stack:
        nodes.start()
        gateways = [stack.enter_context(RedisGateway(nodes.endpoints)) for _ in range(2)]
        writer = stack.enter_context(gateways[0].wire())
        wait_until(lambda: writer.ask("PUBLISH", "a", 1) == b":0\r\n")
        assert writer.ask("CONFIG", "SET", "notify-keyspace-events", "E$s") == OK
        subscribers = [subscribe(stack.enter_context(gateway.wire())) for gateway in gateways]
        leader = nodes[nodes.leader()]

        for key in range(60):
            writer.send(command("SADD", key, 1) + command("SET", key, 1))
            if key == 30:
                getattr(leader, fault)()
            assert read(writer, 2) == [b":1\r\n", OK]

        expected = [event(name, key) for key in range(60) for name in ("changed", "set")]
        assert list(map(received, subscribers)) == [expected, expected]
        assert writer.ask("CONFIG", "GET", "notify*").endswith(b"\r\n$sE\r\n")


@pytest.mark.parametrize(
    ("text", "later"),
    [
        ("SET a 2", ["set"]),
        ("DEL a", []),
        ("EXPIRE a 100", []),
        ("COPY b a REPLACE", ["set"]),
        ("MULTI; DEL a; RPUSH a 1; EXEC", ["changed"]),
        ("""EVAL "redis.call('keys', 'b*') redis.call('set', 'a', 2)" 0""", ["set"]),
        pytest.param("MULTI; SET a 2; ZREM none" + " m" * 11_000 + "; EXEC", ["set"], id="large"),
    ],
)
def test_a_write_does_not_hide_an_overdue_expiry(cluster, monkeypatch, text, later):
    monkeypatch.setattr(machine, "EXPIRED_MAX", 0)  # As if millions of keys were due before it.
    run(cluster.wire, "SET b 1; SET a 1 PX 1")
    subscriber = subscribe(cluster.connect())
    wait_until(lambda: cluster.wire.ask("PTTL", "a") == b":0\r\n")

    run(cluster.wire, text)

    assert received(subscriber) == [event(name, "a") for name in ["expired", *later]]
