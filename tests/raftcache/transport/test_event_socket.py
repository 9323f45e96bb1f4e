"""Publishing of events."""

from collections.abc import Callable, Iterator

import pytest
import zmq

from raftcache.transport.event_socket import LIVE_TOPIC, QUEUE_MESSAGES, TOPIC, Publisher
from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

WAIT_MS = 20_000


@pytest.fixture
def publisher(context: zmq.Context[Socket]) -> Iterator[Publisher]:
    publisher = Publisher(context, "tcp://127.0.0.1:*", connections_max=10)
    yield publisher
    publisher.close()


@pytest.fixture
def listen(context: zmq.Context[Socket], publisher: Publisher) -> Iterator[Callable[[], Socket]]:
    """Return a function that creates a connected subscriber."""
    listeners: list[Socket] = []

    def new() -> Socket:
        made = context.socket(zmq.SUB)
        listeners.append(made)
        made.subscribe(TOPIC)
        made.connect(publisher.socket.getsockopt_string(zmq.LAST_ENDPOINT))

        def is_subscribed():
            publisher.publish(b"is anybody there?")
            return made.poll(1)

        wait_until(is_subscribed)
        publisher.publish(b"yes")
        while made.recv_multipart() != [TOPIC, b"yes"]:
            assert made.poll(WAIT_MS)
        return made

    yield new
    for one in listeners:
        one.close(0)


def test_all_subscribers_get_each_event_once_and_in_order(
    listen: Callable[[], Socket], publisher: Publisher
) -> None:
    first = listen()
    second = listen()
    events = [b"%d" % number for number in range(50)]

    for event in events:
        publisher.publish(event)

    assert [second.recv_multipart() for _ in events] == [[TOPIC, event] for event in events]
    publisher.publish(b"last")
    found = []
    while not found or found[-1] != b"last":
        assert first.poll(WAIT_MS)
        found.append(first.recv_multipart()[1])
    assert found[-51:] == [*events, b"last"]


def test_slow_subscriber_misses_events_without_blocking_others(
    listen: Callable[[], Socket], publisher: Publisher
) -> None:
    asleep = listen()
    large = bytes(20_000)
    for _ in range(5 * QUEUE_MESSAGES):
        publisher.publish(large)

    awake = listen()
    publisher.publish(b"news")

    assert awake.recv_multipart() == [TOPIC, b"news"]
    count = 0
    while asleep.poll(100):
        count += asleep.recv_multipart()[1] == large
    assert 0 < count < 5 * QUEUE_MESSAGES


def test_a_publisher_knows_whether_anybody_watches_live(
    context: zmq.Context[Socket], publisher: Publisher, listen: Callable[[], Socket]
) -> None:
    listen()
    assert not publisher.has_live_subscribers(), "other topics do not count"
    watcher = context.socket(zmq.SUB)
    watcher.subscribe(LIVE_TOPIC)
    watcher.connect(publisher.socket.getsockopt_string(zmq.LAST_ENDPOINT))
    publisher.socket.poll(WAIT_MS)
    assert publisher.has_live_subscribers()
    assert publisher.has_live_subscribers(), "it stays so without news"

    watcher.close(0)
    publisher.socket.poll(WAIT_MS)

    assert not publisher.has_live_subscribers()
