"""``PUBLISH`` and ``PUBSUB`` count the subscribers of all gateways."""

from contextlib import ExitStack

import pytest

from raftcache.gateway.redis.pubsub import counts, exchange
from raftcache.gateway.redis.pubsub.counts import SubscriberCounts, Update
from tests.support.redis_cluster import has_reply, read, run, send
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

A, B = (b"a", False), (b"b", False)


@pytest.fixture
def start_gateway(cluster, monkeypatch):
    """Return a function that starts another gateway, and returns a connection to it."""
    monkeypatch.setattr(exchange, "WAIT_SHARE", 1)
    monkeypatch.setattr(exchange, "WAIT_SECONDS_MAX", min(BOUND_S, 30))

    def start():
        gateway = stack.enter_context(RedisGateway([cluster.node.endpoint]))
        return stack.enter_context(gateway.wire())

    with ExitStack() as stack:
        yield start


def is_update(request):
    return "update" in request


def test_a_confirmed_change_is_counted_at_once_and_needs_no_write(cluster, start_gateway):
    other = start_gateway()
    index = cluster.store.rev
    run(cluster.wire, "SUBSCRIBE a; PSUBSCRIBE a*")
    run(start_gateway(), "SUBSCRIBE a; PSUBSCRIBE a*; PSUBSCRIBE b*")

    assert cluster.store.rev == index
    assert run(other, "PUBSUB NUMSUB a; PUBSUB NUMPAT; PUBSUB CHANNELS") == [
        b"*2\r\n$1\r\na\r\n:2\r\n",
        b":2\r\n",
        b"*1\r\n$1\r\na\r\n",
    ]
    run(cluster.wire, "UNSUBSCRIBE a")
    assert other.ask("PUBLISH", "a", 1) == b":3\r\n"
    assert run(other, "MULTI; PUBLISH ab 1; EXEC")[-1] == b"*1\r\n:2\r\n"
    cluster.wire.close()
    wait_until(lambda: other.ask("PUBLISH", "a", 1) == b":2\r\n")


@pytest.mark.processes
def test_a_script_counts_the_subscribers_of_other_gateways(cluster, start_gateway):
    run(start_gateway(), "SUBSCRIBE a; PSUBSCRIBE *")

    assert cluster.wire.ask("EVAL", "return redis.call('publish', 'a', 1)", 0) == b":2\r\n"


def test_a_single_gateway_sends_nothing_until_another_gateway_starts(cluster, start_gateway):
    # These channel names do not fit into one update.
    names = [b"%01000d" % number for number in range(200)]
    cluster.wire.ask("SUBSCRIBE", *names)
    assert not any(map(is_update, list(cluster.node.requests)))

    assert start_gateway().ask("PUBSUB", "CHANNELS").startswith(b"*200\r\n")


def test_subscriptions_take_effect_while_their_confirmations_wait(cluster, start_gateway):
    start_gateway().ask("PUBSUB", "NUMPAT")
    publisher = cluster.connect()
    cluster.delay(is_update)
    send(cluster.wire, "SUBSCRIBE a; SUBSCRIBE b")

    wait_until(lambda: publisher.ask("PUBLISH", "b", 1) == b":1\r\n")
    assert not has_reply(cluster.wire)
    cluster.recover()

    kinds = [reply.split()[2] for reply in read(cluster.wire, 3)]
    assert kinds == [b"subscribe", b"subscribe", b"message"]


def test_a_new_list_replaces_the_old_list_only_at_its_end():
    known = SubscriberCounts()
    old = Update(1, [(A, 1)], is_first=True, is_last=True)
    known.apply("other", old)

    known.apply("other", Update(2, [(B, 2)], is_first=True, is_last=False))
    assert known.by_channel == {b"a": 1, b"b": 2}
    known.apply("other", Update(3, [], is_first=False, is_last=True))
    known.apply("other", old)
    assert known.by_channel == {b"b": 2}


def test_the_topics_of_other_gateways_take_bounded_memory(monkeypatch):
    monkeypatch.setattr(counts, "REMOTE_SUBSCRIPTIONS_BYTES_MAX", counts.SUBSCRIPTION_BYTES + 1)
    known = SubscriberCounts()

    known.apply("dead", Update(1, [(A, 1), (B, 1)], is_first=True, is_last=True))
    assert known.by_channel == {b"a": 1}
    known.keep_only(["other"])
    known.apply("other", Update(1, [(B, 1)], is_first=True, is_last=True))
    assert known.by_channel == {b"b": 1}


def change_leader_without(cluster, gateway):
    """Make the node forget all gateways, as a new leader does, and delay the polls of one."""
    cluster.delay(lambda request: request.get("gateway") == gateway)
    cluster.node.in_thread(cluster.store.server.router.subscriptions.end_all)
    cluster.await_delayed()


def start_peer(cluster, start_gateway):
    """Return a connection to a second gateway that the first gateway knows, and its name."""
    relay = cluster.store.server.router.subscriptions
    run(cluster.wire, "PUBSUB NUMPAT")
    other = start_gateway()
    run(other, "PUBSUB NUMPAT")
    _, name = relay._gateways
    return other, name


def await_relayed(cluster, channel):
    """Wait until the node has received an update about a channel, and has answered if it can."""
    cluster.await_answered(lambda request: channel in request.get("update", b""))
    cluster.settle()


def test_a_confirmation_waits_for_a_gateway_that_the_new_leader_does_not_know(
    cluster, start_gateway
):
    other, name = start_peer(cluster, start_gateway)
    change_leader_without(cluster, name)

    send(cluster.wire, "SUBSCRIBE news")
    await_relayed(cluster, b"news")
    assert not has_reply(cluster.wire)
    cluster.recover()

    cluster.wire.read()
    assert other.ask("PUBLISH", "news", 1) == b":1\r\n"


def test_a_confirmation_waits_until_the_new_leader_knows_the_sender(cluster, start_gateway):
    other, _ = start_peer(cluster, start_gateway)
    cluster.delay(lambda request: request["op"] == "redis_subscriptions" and not is_update(request))
    cluster.node.in_thread(cluster.store.server.router.subscriptions.end_all)

    send(cluster.wire, "SUBSCRIBE news")
    await_relayed(cluster, b"news")
    assert not has_reply(cluster.wire)
    cluster.recover()

    cluster.wire.read()
    assert other.ask("PUBLISH", "news", 1) == b":1\r\n"


def test_a_gateway_that_dies_with_the_leader_delays_no_publisher_and_subscribers_only_once(
    cluster, start_gateway
):
    _, name = start_peer(cluster, start_gateway)
    change_leader_without(cluster, name)
    send(cluster.wire, "SUBSCRIBE news")
    await_relayed(cluster, b"news")

    assert cluster.connect().ask("PUBLISH", "other", 1) == b":0\r\n"
    cluster.advance(exchange.WAIT_SECONDS_MAX)
    wait_until(lambda: has_reply(cluster.wire))
    assert b"sport" in cluster.connect().ask("SUBSCRIBE", "sport")
