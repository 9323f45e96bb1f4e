"""Copies of requests are dropped while the node is overloaded."""

import pytest
import zmq

from raftcache.transport import client_socket, repeated_messages
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.poller import Poller
from raftcache.transport.repeated_messages import RepeatedMessages

from .peers import BOUND_MS

COPIES = 20


@pytest.fixture
def listener(context, monkeypatch):
    monkeypatch.setattr(repeated_messages, "REPEATED_S", 1_000)
    monkeypatch.setattr(client_socket, "REPEATED_BYTES_MIN", len("plain"))
    made = ClientSocket(
        context,
        "tcp://127.0.0.1:*",
        frame_bytes_max=1000,
        connections_max=9,
        may_drop=lambda request: request.startswith(b"numb"),
    )
    yield made
    made.close()


def passed(listener, context, requests, messages_max):
    """Send requests in this order; return which of them are passed on."""
    client = context.socket(zmq.DEALER)
    client.connect(listener.router.getsockopt_string(zmq.LAST_ENDPOINT))
    for request in (*requests, b"end"):
        client.send_multipart([b"", request])
    received, poller = [], Poller()
    listener.register(poller)
    while received[-1:] != [b"end"]:
        assert poller.poll(BOUND_MS), "no request came"
        received += [frames[-1] for frames in listener.receive(messages_max)]
    client.close()
    return received[:-1]


def test_copies_are_dropped_under_overload(listener, context):
    small = [b"numb"] * COPIES
    requests = [b"numbered 1"] * COPIES + [b"plain"] * COPIES + [b"numbered 2"] * COPIES + small

    taken = passed(listener, context, requests, messages_max=1)
    others = passed(listener, context, requests, messages_max=1)

    # The first is taken before the node is known to be overloaded.
    assert taken == [b"numbered 1"] * 2 + [b"plain"] * COPIES + [b"numbered 2", *small]
    assert others == taken[1:]


def test_no_copy_is_dropped_without_overload(listener, context):
    requests = [b"numbered"] * COPIES

    assert passed(listener, context, requests, messages_max=1_000) == requests


def test_a_copy_is_taken_after_a_while(monkeypatch):
    """Its client may have discarded the reply."""
    now = 100.0
    monkeypatch.setattr(repeated_messages.time, "monotonic", lambda: now)
    repeated = RepeatedMessages(lambda _: True)
    request = [b"client", b"", b"request"]

    assert not repeated.update(is_overloaded=False)
    assert repeated.update(is_overloaded=True)
    assert [repeated.has(list(request)) for _ in range(3)] == [False, True, True]
    assert repeated.update(is_overloaded=False)
    now += repeated_messages.REPEATED_S
    assert [repeated.has(list(request)) for _ in range(2)] == [False, True]
    assert not repeated.update(is_overloaded=False)


def test_the_memory_for_copies_is_limited(monkeypatch):
    monkeypatch.setattr(repeated_messages, "REMEMBERED_BYTES_MAX", 100)
    repeated = RepeatedMessages(lambda _: True)
    requests = [[b"%d" % client, b"", bytes(40)] for client in range(3)]

    assert [repeated.has(request) for request in (*requests[:2], *requests[:2])] == [False] * 2 + [
        True
    ] * 2
    assert not repeated.has(requests[2])
    assert repeated.has(requests[2])
    assert not repeated.has(requests[0])
