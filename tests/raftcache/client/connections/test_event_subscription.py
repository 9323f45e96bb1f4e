"""Subscriptions to events of several nodes."""

import msgspec
import pytest
import zmq

from raftcache.client.connections.shared.event_subscription import EventSubscription

WAIT_MS = 30_000


@pytest.fixture
def context():
    with zmq.Context() as made:
        yield made


@pytest.fixture
def subscription():
    made = EventSubscription([b"raft"])
    yield made
    made.close()


def test_other_nodes_lose_no_events_when_a_node_is_added_or_removed(context, subscription):
    first, first_at = publisher(context)
    second, second_at = publisher(context)
    with first, second:
        subscription.connect([first_at])
        assert first.recv() == b"\x01raft"
        publish(first, number=1)
        assert subscription.wait(WAIT_MS)

        subscription.connect([second_at, first_at])
        publish(first, number=2)
        assert second.recv() == b"\x01raft"
        assert numbers(subscription, count=2) == [1, 2]

        publish(first, number=3)
        assert subscription.wait(WAIT_MS)
        subscription.connect([first_at])
        publish(first, number=4)
        assert second.recv() == b"\x00raft"
        assert numbers(subscription, count=2) == [3, 4]


def publisher(context):
    socket = context.socket(zmq.XPUB)
    socket.linger, socket.rcvtimeo = 0, WAIT_MS
    socket.bind("tcp://127.0.0.1:*")
    return socket, socket.last_endpoint.decode()


def publish(socket, **event):
    socket.send_multipart([b"raft", msgspec.msgpack.encode(event)])


def numbers(subscription, count):
    found = []
    while len(found) < count and subscription.wait(WAIT_MS):
        found += [event["number"] for event in subscription.receive(100)]
    return found
