"""Connections beyond the limit are closed without affecting the others."""

from collections.abc import Callable, Iterator

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from raftcache.transport.client_socket import FRAMES_MAX, ClientSocket
from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

from .peers import BOUND_MS

FRAME_BYTES_MAX = 1000


@pytest.fixture
def connected(
    context: zmq.Context[Socket], listener: ClientSocket
) -> Iterator[Callable[[], Socket]]:
    """Return a function that connects a client, and waits for its first request."""
    clients: list[Socket] = []

    def connect() -> Socket:
        client = context.socket(zmq.DEALER)
        clients.append(client)
        client.setsockopt(zmq.LINGER, 0)
        client.setsockopt(zmq.RECONNECT_IVL, -1)
        endpoint = listener.router.getsockopt(zmq.LAST_ENDPOINT)
        assert isinstance(endpoint, bytes)
        client.connect(endpoint.rstrip(b"\0").decode())
        _assert_served(client, listener)
        return client

    yield connect
    for client in clients:
        client.close()


@pytest.fixture
def listener(context: zmq.Context[Socket]) -> Iterator[ClientSocket]:
    socket = ClientSocket(
        context, "tcp://127.0.0.1:*", frame_bytes_max=FRAME_BYTES_MAX, connections_max=2
    )
    yield socket
    socket.close()


def test_the_newest_beyond_the_limit_is_cut_and_the_others_are_served(
    connected: Callable[[], Socket], listener: ClientSocket
) -> None:
    clients = [connected() for _ in range(3)]
    monitor = clients[-1].get_monitor_socket(int(zmq.Event.DISCONNECTED))

    listener.connections.enforce()

    assert monitor.poll(BOUND_MS), "the third is still connected"
    recv_monitor_message(monitor)
    clients[-1].disable_monitor()
    monitor.close(0)
    for client in clients[:2]:
        _assert_served(client, listener)
    assert listener.connections.cut == 1


def test_closed_connection_frees_its_slot(
    connected: Callable[[], Socket], listener: ClientSocket
) -> None:
    first, second = (connected() for _ in range(2))
    listener.connections.enforce()
    first.close(linger=0)
    _wait_until_gone(second, listener)

    third = connected()
    listener.connections.enforce()

    for client in (second, third):
        _assert_served(client, listener)
    assert listener.connections.cut == 0


def test_all_connections_beyond_the_limit_are_closed_every_time(
    connected: Callable[[], Socket], listener: ClientSocket
) -> None:
    clients = [connected() for _ in range(2)]
    cut = 0
    for count in (3, 1, 2):
        for _ in range(count):
            connected()
        cut += count

        listener.connections.enforce()
        listener.connections.enforce()

        assert listener.connections.cut == cut
        _wait_until_gone(clients[0], listener, left=2)
        for client in clients:
            _assert_served(client, listener)


def test_frame_size_limit_is_exact(context: zmq.Context[Socket], listener: ClientSocket) -> None:
    client = context.socket(zmq.DEALER)
    client.connect(listener.router.getsockopt_string(zmq.LAST_ENDPOINT))
    client.send_multipart([b"", bytes(FRAME_BYTES_MAX)])
    assert listener.router.poll(BOUND_MS)
    [[_, _, body]] = listener.receive(1)
    assert len(body) == FRAME_BYTES_MAX

    monitor = client.get_monitor_socket(int(zmq.Event.DISCONNECTED))
    client.send_multipart([b"", bytes(FRAME_BYTES_MAX + 1)])

    assert monitor.poll(BOUND_MS), "the connection goes on"
    assert listener.receive(1) == []
    client.disable_monitor()
    monitor.close(0)
    client.close(0)


def test_of_a_message_with_many_frames_only_the_first_are_kept(
    connected: Callable[[], Socket], listener: ClientSocket
) -> None:
    client = connected()
    for count in (1, FRAMES_MAX - 2, FRAMES_MAX - 1, FRAMES_MAX, 3 * FRAMES_MAX, 2):
        sent = [b"%d" % number for number in range(count)]
        client.send_multipart(sent)

        assert listener.router.poll(BOUND_MS)
        [[_, *frames]] = listener.receive(10)
        assert frames == sent[: FRAMES_MAX - 1]


def _assert_served(client: Socket, listener: ClientSocket) -> None:
    client.send_multipart([b"", b"request"])
    assert listener.router.poll(BOUND_MS), "the request did not come"
    [[routing_id, *_]] = listener.receive(10)
    listener.send([routing_id, b""], b"reply")
    assert client.poll(BOUND_MS), "the reply did not come"
    assert client.recv_multipart() == [b"", b"reply"]


def _wait_until_gone(other: Socket, listener: ClientSocket, *, left: int = 1) -> None:
    def is_gone():
        _assert_served(other, listener)
        listener.connections.enforce()
        return len(listener.connections.open) == left

    wait_until(is_gone, "the end of a connection is seen")
