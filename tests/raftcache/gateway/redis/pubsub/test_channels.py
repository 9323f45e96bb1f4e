"""Publish/subscribe: comparisons with Redis, limits and failovers."""

import asyncio
import shlex
from contextlib import ExitStack

import pytest
import redis

from raftcache import Client
from raftcache.client import raw
from raftcache.gateway.redis.limits import CHANNEL_BYTES_MAX
from raftcache.gateway.redis.resp.replies import push
from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway, Wire, command
from tests.support.waiting import BOUND_S, wait_until

MIB = 1024 * 1024
CONVERSATIONS = [
    "SUBSCRIBE a b a; SUBSCRIBE b c; UNSUBSCRIBE a x; UNSUBSCRIBE b; UNSUBSCRIBE; UNSUBSCRIBE",
    "PSUBSCRIBE a* a*; SUBSCRIBE a; PUNSUBSCRIBE x; PUNSUBSCRIBE; PUNSUBSCRIBE; UNSUBSCRIBE",
    "UNSUBSCRIBE; UNSUBSCRIBE a; PUNSUBSCRIBE; SUBSCRIBE; PSUBSCRIBE; PUBLISH a; PUBSUB",
    "SUBSCRIBE a; PING; PING text; PING a b; GET a; GET; NOTHING; CLIENT GETNAME; MULTI; DISCARD",
    "SUBSCRIBE a; SELECT 1; ECHO 1; PUBLISH b 1; PUBSUB NUMSUB a; UNSUBSCRIBE; PING; GET none",
    "SUBSCRIBE a; PSUBSCRIBE b; RESET; PING; PUBSUB NUMPAT; PUBSUB CHANNELS; PUBLISH a 1",
    "MULTI; SUBSCRIBE a; PSUBSCRIBE b; EXEC; PING; UNSUBSCRIBE; PUNSUBSCRIBE",
    "MULTI; PUBLISH a 1; PUBSUB NUMSUB a; UNSUBSCRIBE; EXEC",
    "PUBSUB NUMSUB; PUBSUB NUMSUB a b; PUBSUB NUMPAT; PUBSUB NUMPAT a; PUBSUB CHANNELS *",
    """EVAL "return redis.call('publish', 'a', 1)" 0""",
    """EVAL "return redis.call('pubsub', 'numpat')" 0""",
]


def message(channel, text, protocol=2):
    encoded = push(b"message", channel, text)
    return encoded.resp2 if protocol == 2 else encoded.resp3


def subscribed(gateway, *channels):
    wire = gateway.wire()
    for channel in channels:
        assert b"subscribe" in wire.ask("SUBSCRIBE", channel)
    return wire


def transcript(port, protocol, text):
    """Send a pipeline followed by QUIT, and return all bytes that the server sends back."""
    with Wire(port) as wire:
        wire.ask("HELLO", protocol)
        wire.send(b"".join(command(*shlex.split(part)) for part in [*text.split("; "), "QUIT"]))
        return b"".join(iter(lambda: wire.socket.recv(MIB), b""))


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("text", CONVERSATIONS)
def test_replies_are_those_of_redis(gateway, real_redis, protocol, text):
    assert transcript(gateway.redis_port, protocol, text) == transcript(real_redis, protocol, text)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_messages_are_those_of_redis(gateway, real_redis, protocol):
    def run(port):
        with Wire(port) as subscriber, Wire(port) as publisher:
            subscriber.ask("HELLO", protocol)
            subscriber.ask_all([("SUBSCRIBE", name) for name in ("news", "", b"\xff\0")])
            subscriber.ask("PSUBSCRIBE", "*")
            script = "redis.call('publish', 'news', 5) return redis.call('publish', 'news', 6)"
            replies = publisher.ask_all(
                [
                    *(("PUBLISH", name, "1") for name in ("news", "other", "", b"\xff\0")),
                    *[("SELECT", 3), ("PUBLISH", "news", "")],
                    *[("MULTI",), ("PUBLISH", "news", 2), ("DISCARD",)],
                    *[("MULTI",), ("PUBLISH", "news", 3), ("PUBLISH", "news", 3), ("EXEC",)],
                    *[("MULTI",), ("PUBLISH", "news", 4), ("EVAL", script, 0), ("EXEC",)],
                    *[("PUBSUB", "NUMSUB", "news", "x"), ("PUBSUB", "CHANNELS", "n*")],
                ]
            )
            subscriber.send(command("PING", "end"))
            while b"end" not in (received := subscriber.read()):
                replies.append(received)
            subscriber.ask("RESET")
            return replies

    assert run(gateway.redis_port) == run(real_redis)


@pytest.mark.slow
def test_a_subscription_gets_exactly_the_messages_between_its_commands(gateway, endpoints):
    with (
        RedisGateway(endpoints) as other,
        other.wire() as publisher,
        subscribed(gateway, "keeps the watch") as subscriber,
    ):
        for number in range(20):
            publisher.ask("PUBLISH", "a", "before")
            subscriber.ask("SUBSCRIBE", "a")
            publisher.ask("PUBLISH", "a", number)
            assert subscriber.ask("UNSUBSCRIBE", "a") == message(b"a", b"%d" % number)
            assert b"unsubscribe" in subscriber.read()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_gets_results_as_celery_publishes_them(gateway, protocol):
    result = bytes(range(256)) * (MIB // 256)
    options = {"protocol": protocol, "socket_timeout": BOUND_S}
    with redis.from_url(gateway.redis_url, **options) as client, client.pubsub() as listener:
        listener.subscribe("result")
        assert listener.get_message(timeout=BOUND_S)["type"] == "subscribe"
        for _ in range(12):  # Together, these messages exceed the size of the history.
            client.pipeline().set("result", result, ex=600).publish("result", result).execute()
            assert listener.get_message(timeout=BOUND_S)["data"] == result


def test_a_channel_and_a_message_have_limits(wire, endpoints):
    assert wire.ask("PUBLISH", bytes(CHANNEL_BYTES_MAX), bytes(MIB)) == b":0\r\n"
    assert wire.ask("PUBLISH", bytes(CHANNEL_BYTES_MAX + 1), 1).startswith(b"-ERR the channel has")
    assert wire.ask("PUBLISH", "a", bytes(MIB + 1)).startswith(b"-ERR")
    with Client(endpoints, timeout=BOUND_S) as native:
        assert native.count("redis/") == 0


def test_subscriptions_are_listed_until_their_client_leaves(gateway, wire):
    with subscribed(gateway, "a", "b") as subscriber:
        subscriber.ask("PSUBSCRIBE", "c*")
        assert b" flags=P db=0 sub=2 psub=1 " in wire.ask("CLIENT", "LIST", "TYPE", "pubsub")
        assert b"flags=P" not in wire.ask("CLIENT", "LIST", "TYPE", "normal")
        assert b"pubsub_channels:2\r\npubsub_patterns:1\r\n" in wire.ask("INFO", "stats")
    wait_until(lambda: b"pubsub_channels:0\r\npubsub_patterns:0\r\n" in wire.ask("INFO", "stats"))


@pytest.mark.slow
def test_a_subscriber_that_does_not_read_is_closed_and_others_go_on(gateway, wire):
    with subscribed(gateway, "a") as slow, subscribed(gateway, "a") as fast:
        for _ in range(100):
            count = wire.ask("PUBLISH", "a", bytes(MIB))
            assert fast.read() == message(b"a", bytes(MIB))
            if count == b":1\r\n":
                break
        assert count == b":1\r\n"
        with pytest.raises((AssertionError, ConnectionError)):  # noqa: PT012
            while True:
                slow.read()


@pytest.mark.slow
def test_a_gap_closes_subscribers_and_new_ones_work(endpoints, monkeypatch):
    poll = raw.poll
    state = {"is_stalled": False, "stalled": 0}

    async def stalling(*arguments):
        while state["is_stalled"]:
            state["stalled"] += 1
            await asyncio.sleep(0.01)
        return await poll(*arguments)

    monkeypatch.setattr(raw, "poll", stalling)
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        with subscribed(gateway, "a") as subscriber:
            state["is_stalled"] = True
            wire.ask("PUBLISH", "b", 1)
            wait_until(lambda: state["stalled"])
            for _ in range(24):
                wire.ask("PUBLISH", "a", bytes(MIB))
            state["is_stalled"] = False
            assert subscriber.is_closed()
        with subscribed(gateway, "a") as subscriber:
            wire.ask("PUBLISH", "a", 1)
            assert subscriber.read() == message(b"a", b"1")


@pytest.mark.slow
def test_many_subscribers_get_every_message_and_a_stop_closes_them(endpoints):
    with ExitStack() as stack:
        with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
            subscribers = [stack.enter_context(subscribed(gateway, "a")) for _ in range(120)]
            wire.ask_all([("PUBLISH", "a", number) for number in range(100)])
            expected = [message(b"a", b"%d" % number) for number in range(100)]
            for subscriber in subscribers:
                assert [subscriber.read() for _ in expected] == expected
        assert all(subscriber.is_closed() for subscriber in subscribers)


@pytest.mark.slow
@pytest.mark.processes
def test_a_full_cache_delivers_messages_and_evicts_nothing_for_them(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"max_bytes": MIB})
        nodes.start()
        with RedisGateway(nodes.endpoints) as gateway, gateway.wire() as wire:
            wait_until(lambda: wire.ask("PUBLISH", "a", 1) == b":0\r\n")
            for size in (50_000, 1_000, 1):
                number = 0
                while wire.ask("SET", f"{size}-{number}", bytes(size)) == b"+OK\r\n":
                    number += 1
            wire.ask("DEL", "1000-0")
            assert wire.ask("EXPIRE", "50000-0", 3_600) == b":1\r\n"
            script = "return redis.call('publish', 'a', ARGV[1])"
            with subscribed(gateway, "a") as subscriber:
                for size in (1, 20_000, MIB):
                    assert wire.ask("PUBLISH", "a", bytes(size)) == b":1\r\n"
                    assert wire.ask("EVAL", script, 0, bytes(size)) == b":1\r\n"
                    replies = wire.ask_all([("MULTI",), ("PUBLISH", "a", bytes(size)), ("EXEC",)])
                    assert replies[-1] == b"*1\r\n:1\r\n"
                    assert {subscriber.read() for _ in range(3)} == {message(b"a", bytes(size))}
            assert wire.ask("EXISTS", "50000-0") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.processes
def test_a_new_subscriber_is_counted_and_served_after_any_change_of_leader(tmp_path):
    with Nodes(tmp_path) as nodes, ExitStack() as stack:
        nodes.start()
        gateways = [stack.enter_context(RedisGateway(nodes.endpoints)) for _ in range(2)]
        publishers = [stack.enter_context(gateway.wire()) for gateway in gateways]
        wait_until(lambda: all(wire.ask("PUBLISH", "a", 1) == b":0\r\n" for wire in publishers))

        def subscribe_at_each_gateway(name):
            for number in range(10):
                channel = b"%b-%d" % (name, number)
                with subscribed(gateways[number % 2], channel) as subscriber:
                    assert publishers[1 - number % 2].ask("PUBLISH", channel, 1) == b":1\r\n"
                    assert subscriber.read() == message(channel, b"1")

        def transfer():
            admin_endpoint = nodes[nodes.leader()].values["admin_endpoint"]
            return nodes.ask_at(admin_endpoint, "leader_transfer")["ok"]

        subscribe_at_each_gateway(b"start")
        wait_until(transfer)
        subscribe_at_each_gateway(b"transfer")
        (paused := nodes[nodes.leader()]).pause()
        subscribe_at_each_gateway(b"pause")
        paused.resume()
        subscribe_at_each_gateway(b"resume")
        nodes[nodes.leader()].kill()
        subscribe_at_each_gateway(b"kill")


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_messages_arrive_once_and_in_order_through_a_failover(tmp_path, fault):
    with Nodes(tmp_path) as nodes, ExitStack() as stack:
        nodes.start()
        gateways = [stack.enter_context(RedisGateway(nodes.endpoints)) for _ in range(2)]
        publisher = stack.enter_context(gateways[0].wire())
        wait_until(lambda: publisher.ask("PUBLISH", "a", 1) == b":0\r\n")
        subscribers = [stack.enter_context(subscribed(gateway, "a")) for gateway in gateways]
        leader = nodes[nodes.leader()]

        for number in range(60):
            publisher.send(command("PUBLISH", "a", number))
            if number == 30:
                getattr(leader, fault)()
            assert publisher.read() == b":2\r\n"

        expected = [message(b"a", b"%d" % number) for number in range(60)]
        for subscriber in subscribers:
            assert [subscriber.read() for _ in expected] == expected
            assert b"pong" in subscriber.ask("PING")
