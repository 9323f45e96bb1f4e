"""While a connection to a distant node is being made, the client uses the others."""

import select
import socket
from contextlib import closing, suppress

import pytest
import zmq

from raftcache.client import Unreachable
from raftcache.client.connections.shared import connection
from raftcache.client.requests.response_times import RoutingLimits
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, found, leader_at, refusal
from tests.support.node_scripts import always, never

LONG_MS = 60_000


class Distant:
    """A node whose connections never become ready."""

    def __init__(self):
        self.accepted = []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"tcp://127.0.0.1:{self.listener.getsockname()[1]}"

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        for one in [self.listener, *self.accepted]:
            one.close()

    def wait(self):
        """Wait until a client connects."""
        assert select.select([self.listener], [], [], LONG_MS / 1_000)[0]

    def connections(self):
        """Return how many connections were made."""
        while select.select([self.listener], [], [], 0)[0]:
            self.accepted.append(self.listener.accept()[0])
        return len(self.accepted)


@pytest.fixture(autouse=True)
def _patient_handshakes(monkeypatch):
    monkeypatch.setattr(connection, "_HANDSHAKE_MS", LONG_MS)
    monkeypatch.setattr(connection, "_CONNECT_MS", LONG_MS)


def wait_for_connections(client):
    """Let the next requests of the client wait until they can be sent."""
    client.inner._routing.options = RoutingLimits(connect_ms=LONG_MS)


def test_a_late_reply_ends_the_wait_for_a_connection(kind):
    def reply_late(_node, _request):
        wait_for_connections(client)
        distant.wait()
        return found(b"v")

    with (
        Distant() as distant,
        FakeNode(reply_late) as slow,
        connected(kind, slow, distant) as client,
    ):
        assert client.get("k", timeout=20) == b"v"


def test_a_late_redirect_ends_the_wait_for_a_connection(kind):
    def redirect_late(_node, _request):
        wait_for_connections(client)
        distant.wait()
        return refusal("not_leader") | leader_at(leader.endpoint)

    with (
        Distant() as distant,
        FakeNode(always(found(b"v"))) as leader,
        FakeNode(redirect_late) as slow,
        connected(kind, slow, distant) as client,
    ):
        assert client.get("k", timeout=20) == b"v"


def test_all_nodes_are_connected_when_one_is_silent(kind):
    """Any of them may lead next. The second is not ready, so the third is not asked yet."""

    def reply_late(_node, _request):
        wait_for_connections(client)
        second.wait()
        third.wait()
        return found(b"v")

    with (
        Distant() as second,
        Distant() as third,
        FakeNode(reply_late) as slow,
        connected(kind, slow, second, third) as client,
    ):
        assert client.get("k", timeout=20) == b"v"


def test_a_connection_may_take_longer_than_one_attempt(kind):
    with Distant() as distant, FakeNode(never) as silent, connected(kind, silent) as client:
        client.inner._routing.endpoints = (distant.endpoint,)
        client.inner._routing.options = RoutingLimits(connect_ms=1)
        with pytest.raises(Unreachable):
            client.get("k", timeout=0.2)

        assert distant.connections() == 1


def test_a_connection_that_never_becomes_ready_is_replaced(kind, monkeypatch):
    monkeypatch.setattr(connection, "_READY_MS", 0)
    with Distant() as distant, FakeNode(never) as silent, connected(kind, silent) as client:
        client.inner._routing.endpoints = (distant.endpoint,)
        client.inner._routing.options = RoutingLimits(connect_ms=1)

        def has_connected_again():
            with pytest.raises(Unreachable):
                client.get("k", timeout=0.1)
            return distant.connections() >= 2

        client.until(has_connected_again)


def test_a_connection_to_an_unreachable_host_ends(monkeypatch):
    """The system itself tries for two minutes. Here, a full queue drops the packets."""
    monkeypatch.setattr(connection, "_CONNECT_MS", 100)
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full:
        address = full.getsockname()
        callers = [socket.socket() for _ in range(3)]
        for caller in callers:
            caller.setblocking(False)
            with suppress(BlockingIOError):
                caller.connect(address)
        endpoint = f"tcp://127.0.0.1:{address[1]}"
        with zmq.Context() as context:
            made = connection.Connection(context, endpoint)
            with closing(made):
                assert made.wait(LONG_MS / 2)
                assert made.failure() == "no connection in time"
        for caller in callers:
            caller.close()
