"""The poller misses no message, although the descriptors of libzmq are edge-triggered."""

import os
import select
import time
from collections.abc import Callable, Iterator

import pytest
import zmq

from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.poller import Poller
from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

WAIT_MS = 20_000


@pytest.fixture
def clients(context: zmq.Context[Socket]) -> Iterator[ClientSocket]:
    clients = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=10_000, connections_max=10)
    yield clients
    clients.close()


@pytest.fixture
def connected(context: zmq.Context[Socket]) -> Iterator[Callable[[Socket], Socket]]:
    """Return a function that connects a DEALER to a ROUTER."""
    dealers: list[Socket] = []

    def connect(router: Socket) -> Socket:
        endpoint = router.getsockopt(zmq.LAST_ENDPOINT)
        assert isinstance(endpoint, bytes)
        dealer: Socket = context.socket(zmq.DEALER)
        dealers.append(dealer)
        dealer.connect(endpoint.rstrip(b"\0").decode())
        return dealer

    yield connect
    for dealer in dealers:
        dealer.close(0)


def test_poll_reports_messages_queued_before_registration(
    connected: Callable[[Socket], Socket], clients: ClientSocket
) -> None:
    connected(clients.router).send(b"hello")
    assert clients.router.poll(WAIT_MS)
    waiter = Poller()

    clients.register(waiter)

    assert waiter.poll(WAIT_MS) == {clients.router}
    assert len(clients.receive(10)) == 1


def test_poll_wakes_only_for_new_messages(
    connected: Callable[[Socket], Socket], clients: ClientSocket
) -> None:
    waiter = Poller()
    clients.register(waiter)
    dealer = connected(clients.router)
    for number in range(20):
        dealer.send(b"%d" % number)
        received: list[list[bytes]] = []
        while not received:
            assert waiter.poll(WAIT_MS), "a message wakes the loop"
            received = clients.receive(10)
        assert [frames[-1] for frames in received] == [b"%d" % number]
    waiter.poll(0)
    clients.receive(10)

    assert waiter.poll(0) == set()


def test_request_is_found_after_a_send_consumed_the_edge_trigger(
    connected: Callable[[Socket], Socket], clients: ClientSocket
) -> None:
    waiter = Poller()
    clients.register(waiter)
    dealer = connected(clients.router)
    dealer.send(b"first")
    requests = wait_until(lambda: waiter.poll(WAIT_MS) and clients.receive(10))
    for _ in range(10):
        dealer.send(b"next")
        descriptor = clients.router.getsockopt(zmq.FD)
        assert select.select([descriptor], [], [], WAIT_MS / 1_000)[0]
        while select.select([descriptor], [], [], 0)[0]:
            # libzmq looks for news when it sends, but not within a millisecond of the last time.
            time.sleep(0.002)
            clients.send(requests[0][:1], b"reply")

        assert waiter.poll(0)
        assert [frames[-1] for frames in clients.receive(10)] == [b"next"]


@pytest.mark.parametrize("bound", [1, 3])
def test_client_socket_reports_messages_left_by_the_receive_limit(
    connected: Callable[[Socket], Socket], clients: ClientSocket, bound: int
) -> None:
    waiter = Poller()
    clients.register(waiter)
    dealer = connected(clients.router)
    for _ in range(2 * bound):
        dealer.send(b"hello")
    found = 0
    while found < 2 * bound:
        assert waiter.poll(WAIT_MS)
        found += len(clients.receive(bound))

    assert found == 2 * bound
    assert clients.receive(bound) == []
    assert not waiter.poll(0), "a loop that is told otherwise never rests"


def test_peer_socket_reports_messages_left_by_the_receive_limit(
    context: zmq.Context[Socket], connected: Callable[[Socket], Socket]
) -> None:
    peers = PeerSockets(context, "tcp://127.0.0.1:*", frame_bytes_max=10_000, connections_max=10)
    waiter = Poller()
    peers.register(waiter)
    dealer = connected(peers.router)
    for _ in range(9):
        dealer.send(b"frame")
    found = 0
    while found < 9:
        assert waiter.poll(WAIT_MS)
        found += len(peers.receive(3))
    peers.receive(3)

    assert not waiter.poll(0)
    peers.close()


def test_resumed_socket_reports_messages_queued_while_paused(
    connected: Callable[[Socket], Socket], clients: ClientSocket
) -> None:
    waiter = Poller()
    clients.register(waiter)
    dealer = connected(clients.router)
    dealer.send(b"before")
    assert clients.router.poll(WAIT_MS)

    waiter.pause(clients.router)
    dealer.send(b"meanwhile")
    assert waiter.poll(50) == set()

    waiter.resume(clients.router)
    received: list[list[bytes]] = []
    while len(received) < 2:
        assert waiter.poll(WAIT_MS) == {clients.router}
        received += clients.receive(10)
    assert [frames[-1] for frames in received] == [b"before", b"meanwhile"]


def test_plain_descriptor_is_level_triggered() -> None:
    read_fd, write_fd = os.pipe()
    waiter = Poller()
    waiter.register(read_fd)
    assert waiter.poll(0) == set()

    os.write(write_fd, b"\0")

    assert waiter.poll(WAIT_MS) == {read_fd}
    assert waiter.poll(WAIT_MS) == {read_fd}
    waiter.unregister(read_fd)
    assert waiter.poll(0) == set()
    os.close(read_fd)
    os.close(write_fd)


def test_second_request_is_found_after_requests_came_one_at_a_time(
    context: zmq.Context[Socket],
) -> None:
    clients = ClientSocket(context, "inproc://single", frame_bytes_max=100, connections_max=10)
    dealer = context.socket(zmq.DEALER)
    dealer.connect("inproc://single")
    clients.register(waiter := Poller())
    assert clients.router.poll(0) == 0
    dealer.send(b"alone")
    assert clients.router.poll(WAIT_MS)
    [(client, _)] = clients.receive(10)
    clients.send([client], b"reply")
    assert not waiter.poll(0)

    for body in (b"1", b"2", b"3"):
        dealer.send(body)

    assert clients.receive(10) == [[client, b"1"]]
    assert waiter.poll(0)
    assert clients.receive(10) == [[client, b"2"], [client, b"3"]]
    dealer.close(0)
    clients.close()
