"""Detection of disconnected clients."""

import socket as sockets
from collections.abc import Callable, Iterator

import pytest
import zmq

from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.connection_limit import ClientTracker, ConnectionLimit
from raftcache.transport.socket_options import Socket

from .peers import BOUND_MS


@pytest.fixture
def listener(context: zmq.Context[Socket]) -> Iterator[ClientSocket]:
    socket = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=1000, connections_max=99)
    yield socket
    socket.close()


def ask(context: zmq.Context[Socket], listener: ClientSocket, name: bytes = b"") -> Socket:
    client = context.socket(zmq.DEALER)
    client.setsockopt(zmq.LINGER, BOUND_MS)
    if name:
        client.setsockopt(zmq.ROUTING_ID, name)
    endpoint = listener.router.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(endpoint, bytes)
    client.connect(endpoint.rstrip(b"\0").decode())
    client.send_multipart([b"", b"request"])
    return client


def take(listener: ClientSocket) -> bytes:
    """Take a request, and return the routing id of its client."""
    while not (received := listener.receive(1)):
        assert listener.router.poll(BOUND_MS), "no request came"
    [[client, *rest]] = received
    assert rest == [b"", b"request"]
    return client


def look_until(listener: ClientSocket, condition: Callable[[], bool]) -> None:
    """Process connection events until ``condition`` is true."""
    while not condition():
        assert listener.connections.monitor.poll(BOUND_MS), "it was not told"
        listener.connections.update()


def let_end(listener: ClientSocket, client: Socket) -> None:
    """Close a client, and wait for the end of its connection."""
    count = listener.connections.count
    client.close()
    look_until(listener, lambda: listener.connections.count < count)


def test_only_disconnected_clients_are_reported_as_gone(
    context: zmq.Context[Socket], listener: ClientSocket
) -> None:
    staying = ask(context, listener)
    stays = take(listener)
    told = []
    for _ in range(20):
        client = ask(context, listener)
        name = take(listener)
        let_end(listener, client)
        told += [(name, gone) for gone in listener.take_gone()]
        staying.send_multipart([b"", b"request"])
        assert take(listener) == stays

    assert [name for name, _ in told] == [gone for _, gone in told]
    assert len({name for name, _ in told}) == 20
    assert set(listener._tracker.known) == {stays}
    staying.close()


def test_client_that_disconnects_before_its_first_read_is_reported(
    context: zmq.Context[Socket], listener: ClientSocket
) -> None:
    client = ask(context, listener)
    assert listener.router.poll(BOUND_MS)
    look_until(listener, lambda: listener.connections.count == 1)
    let_end(listener, client)

    name = take(listener)

    assert listener.take_gone() == [name]
    assert not listener._tracker.known


def test_requests_of_ended_connections_are_dropped_under_overload(
    context: zmq.Context[Socket], listener: ClientSocket
) -> None:
    staying = ask(context, listener)
    stays = take(listener)
    leaving = ask(context, listener)
    for _ in range(5):
        leaving.send_multipart([b"", b"request"])
    look_until(listener, lambda: listener.connections.count == 2)
    let_end(listener, leaving)
    staying.send_multipart([b"", b"request"])
    assert listener._stopped_early, "not everything was taken that had come in"

    received = []
    while not received or listener.router.poll(0):
        assert listener.router.poll(BOUND_MS)
        received += listener.receive(2)

    assert [client for client, *_ in received] == [stays]
    staying.close()


def test_client_with_its_own_routing_id_is_never_reported_as_gone(
    context: zmq.Context[Socket], listener: ClientSocket
) -> None:
    client = ask(context, listener, b"me")
    assert take(listener) == b"me"
    look_until(listener, lambda: listener.connections.count == 1)
    let_end(listener, client)

    assert listener.take_gone() == []
    assert not listener._tracker.known


def test_clients_with_an_ambiguous_descriptor_are_not_reported_as_gone(
    listener: ClientSocket,
) -> None:
    connections: ConnectionLimit = listener.connections
    presence = ClientTracker(connections)
    connections.open.add(7)
    presence.add(b"\0new", 7)
    presence.add(b"\0old", 7)

    connections.on_end(7)

    assert presence.take_gone() == []
    assert not presence.known
    presence.add(b"\0new", 7)
    connections.on_end(7)
    assert presence.take_gone() == [b"\0new"]


def test_zmtp_1_peer_is_served_without_connection_tracking(
    listener: ClientSocket,
) -> None:
    """Libzmq treats any data without a signature as ZMTP 1.0."""
    endpoint = listener.router.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(endpoint, bytes)
    host, _, port = endpoint.rstrip(b"\0").decode().removeprefix("tcp://").rpartition(":")
    nameless, empty_and_more, request = b"\x01\x00", b"\x01\x01", b"\x08\x00request"
    with sockets.create_connection((host, int(port))) as peer:
        peer.sendall(nameless + empty_and_more + request)
        take(listener)

    look_until(listener, lambda: listener.connections.count == 0)
    assert listener.take_gone() == []
    assert not listener._tracker.known
