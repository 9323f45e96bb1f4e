"""Routing ids never give one client the replies of another."""

from collections.abc import Iterator

import pytest
import zmq

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node import main
from raftcache.transport import socket_options
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.socket_options import Socket

from .peers import BOUND_MS


@pytest.fixture
def server(context: zmq.Context[Socket]) -> Iterator[ClientSocket]:
    made = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=1 << 20, connections_max=10)
    yield made
    made.close()


def client(context: zmq.Context[Socket], server: ClientSocket, name: bytes) -> Socket:
    made = context.socket(zmq.DEALER)
    made.setsockopt(zmq.ROUTING_ID, name)
    made.connect(server.router.getsockopt_string(zmq.LAST_ENDPOINT))
    return made


def test_reply_to_an_unknown_client_is_dropped_and_counted(
    context: zmq.Context[Socket], server: ClientSocket
) -> None:
    server.send([b"gone long ago", b""], b"a reply")

    assert (server.dropped, server.backlogs) == (1, {})
    here = client(context, server, b"here")
    here.send_multipart([b"", b"hello"])
    assert server.router.poll(BOUND_MS)
    server.send(server.receive(1)[0][:2], b"and hello to you")
    assert here.poll(BOUND_MS)
    assert here.recv_multipart() == [b"", b"and hello to you"]
    assert server.dropped == 1
    here.close()


def test_duplicate_routing_id_gets_no_replies_of_the_first_client(
    context: zmq.Context[Socket], server: ClientSocket
) -> None:
    first = client(context, server, b"the same name")
    first.send_multipart([b"", b"a question"])
    assert server.router.poll(BOUND_MS)
    envelope = server.receive(1)[0][:2]

    thief = client(context, server, b"the same name")
    thief.send_multipart([b"", b"what is it"])
    taken_in = server.router.poll(300)
    server.send(envelope, b"the answer")

    assert not taken_in, "a connection with a name that is taken is not heard"
    assert first.poll(BOUND_MS)
    assert first.recv_multipart() == [b"", b"the answer"]
    first.close()
    thief.close()


def test_restarted_node_is_heard_while_its_old_connection_remains(
    context: zmq.Context[Socket],
) -> None:
    receiver = peers(context)
    endpoint = receiver.router.getsockopt_string(zmq.LAST_ENDPOINT)
    lives = [peers(context), peers(context)]

    for number, life in enumerate(lives):
        life.connect("n1", endpoint)
        dealer = life._connections["n1"].dealer
        assert dealer.poll(BOUND_MS, zmq.POLLOUT)
        assert life.send("n1", b"life %d" % number)

    heard: list[bytes] = []
    while len(heard) < 2:
        assert receiver.router.poll(BOUND_MS), f"only {heard} arrived"
        heard += receiver.receive(10)
    assert sorted(heard) == [b"life 0", b"life 1"]
    for one in (receiver, *lives):
        one.close()


def peers(context: zmq.Context[Socket]) -> PeerSockets:
    return PeerSockets(context, "tcp://127.0.0.1:*", frame_bytes_max=1 << 20, connections_max=10)


@pytest.mark.parametrize(
    ("version", "refused"),
    [((4, 3, 4), True), ((4, 1, 9), True), ((4, 3, 5), False), ((4, 4, 0), False)],
)
def test_libzmq_with_known_vulnerabilities_is_refused(
    version: tuple[int, int, int], *, refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before 4.3.3, any client could crash the process or exhaust its memory."""
    monkeypatch.setattr(zmq, "zmq_version_info", lambda: version)

    objection = socket_options.libzmq_objection()

    assert bool(objection) == refused
    if refused:
        assert ".".join(map(str, version)) in objection
        assert main.main(["no such file"], ParentWatch()) == main.EXIT_REFUSED


def test_installed_libzmq_has_no_known_vulnerabilities() -> None:
    assert socket_options.libzmq_objection() == ""
