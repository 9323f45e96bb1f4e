"""A peer counts as ended only if the local host refuses connections to its port."""

import errno
import os
import socket as sockets

import pytest
import zmq

from raftcache.transport.disconnect_detector import PROBES, DisconnectWatch
from raftcache.transport.peer_connection import PeerConnection
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.poller import Poller
from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

from .peers import count_descriptors, endpoint_of

WAIT_MS = 20_000


def listening(context: zmq.Context[Socket], endpoint: str) -> PeerSockets:
    return PeerSockets(context, endpoint, frame_bytes_max=10_000, connections_max=10)


def watching(
    context: zmq.Context[Socket], endpoint: str
) -> tuple[PeerSockets, DisconnectWatch, Poller]:
    """Return sockets that are connected to ``endpoint``, and the watch over them."""
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    watch = peers.watch_disconnects(waiter)
    peers.connect("n2#1", endpoint)
    wait_until_connected(peers, waiter)
    assert peers.send("n2#1", b"hello")
    return peers, watch, waiter


def wait_until_connected(peers: PeerSockets, waiter: Poller) -> None:
    """Wait until the handshake is complete."""
    connection = peers._connections["n2#1"]

    def is_complete():
        waiter.poll(1)
        connection.update()
        return connection.is_complete

    wait_until(is_complete, pause_s=0)


def test_peer_exit_is_detected_each_time(context: zmq.Context[Socket]) -> None:
    """The port is probed several times, because late messages of the peer restore trust in it."""
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    watch = peers.watch_disconnects(waiter)
    listener = sockets.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    peers.connect("n2#1", f"tcp://127.0.0.1:{address[1]}")
    before = list(waiter._sources.values())
    for _ in range(3):
        connection, _ = listener.accept()
        greet(connection)
        wait_until_connected(peers, waiter)
        assert watch.take_gone() + watch.probe_again() == []

        end(listener, connection)

        assert wait_until_gone(watch, waiter) == ["n2#1"]
        answers = [watch.probe_again() for _ in range(PROBES + 5)]
        assert answers == [["n2#1"]] * (PROBES - 1) + [[]] * 6
        assert list(waiter._sources.values()) == before, "no question is left open"
        listener = sockets.create_server(address)

    listener.close()
    peers.follow({})
    assert list(waiter._sources.values()) == []
    assert watch.take_gone() + watch.probe_again() == []
    peers.close()


def test_closed_connection_is_no_peer_exit_while_the_port_listens(
    context: zmq.Context[Socket],
) -> None:
    with sockets.create_server(("127.0.0.1", 0)) as listener:
        peers = listening(context, "tcp://127.0.0.1:*")
        waiter = Poller()
        watch = peers.watch_disconnects(waiter)
        peers.connect("n2#1", f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        connection, _ = listener.accept()
        greet(connection)
        wait_until_connected(peers, waiter)

        connection.close()
        assert waiter.poll(WAIT_MS)
        found = watch.take_gone()
        for _ in range(PROBES):
            waiter.poll(10)
            found += watch.take_gone() + watch.probe_again()

        assert found == []
        assert len(list(waiter._sources.values())) == 1, "no question is left open"
        assert watch.sources.isdisjoint(range(1_000)), "nor is one waited for"
        peers.close()


def test_peer_is_probed_again_if_its_port_closes_after_its_connections(
    context: zmq.Context[Socket],
) -> None:
    """The kernel closes what a killed process had open one by one."""
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    watch = peers.watch_disconnects(waiter)
    with sockets.create_server(("127.0.0.1", 0)) as listener:
        peers.connect("n2#1", f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        connection, _ = listener.accept()
        greet(connection)
        wait_until_connected(peers, waiter)
        connection.close()
        while not watch._probes_left:
            assert waiter.poll(WAIT_MS), "the end of a connection wakes the loop"
            assert watch.take_gone() == []

    assert watch.probe_again() == ["n2#1"]
    peers.close()


@pytest.mark.parametrize(
    "code",
    [errno.ETIMEDOUT, errno.ECONNRESET, errno.EADDRNOTAVAIL, errno.EHOSTUNREACH],
)
def test_other_connect_errors_do_not_mark_the_peer_as_gone(
    context: zmq.Context[Socket], monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """They may be local, such as a lack of ports or descriptors."""
    peer = listening(context, "tcp://127.0.0.1:*")
    peers, watch, waiter = watching(context, endpoint_of(peer))

    class Unable(sockets.socket):
        def connect_ex(self, _address: object, /) -> int:
            return code

    monkeypatch.setattr(sockets, "socket", Unable)
    peer.close()
    assert waiter.poll(WAIT_MS)

    assert watch.take_gone() + watch.probe_again() == []
    peers.close()


def test_probe_is_skipped_without_a_free_descriptor(
    context: zmq.Context[Socket], monkeypatch: pytest.MonkeyPatch
) -> None:
    peer = listening(context, "tcp://127.0.0.1:*")
    peers, watch, waiter = watching(context, endpoint_of(peer))

    def unable(*_: object, **__: object) -> sockets.socket:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    monkeypatch.setattr(sockets, "socket", unable)
    peer.close()
    assert waiter.poll(WAIT_MS)

    assert watch.take_gone() + watch.probe_again() == []
    peers.close()


def test_no_descriptor_is_left_behind(context: zmq.Context[Socket]) -> None:
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    watch = peers.watch_disconnects(waiter)
    listener = sockets.create_server(("127.0.0.1", 0))
    peers.connect("n2#1", f"tcp://127.0.0.1:{listener.getsockname()[1]}")
    connection, _ = listener.accept()
    greet(connection)
    wait_until_connected(peers, waiter)
    end(listener, connection)
    assert wait_until_gone(watch, waiter) == ["n2#1"]
    before = count_descriptors()

    for _ in range(PROBES):
        watch.probe_again()

    assert count_descriptors() <= before
    peers.close()


def test_peers_that_were_connected_before_are_watched_too(context: zmq.Context[Socket]) -> None:
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    listener = sockets.create_server(("127.0.0.1", 0))
    peers.connect("n2#1", f"tcp://127.0.0.1:{listener.getsockname()[1]}")
    watch = peers.watch_disconnects(waiter)
    connection, _ = listener.accept()
    greet(connection)
    wait_until_connected(peers, waiter)

    end(listener, connection)

    assert wait_until_gone(watch, waiter) == ["n2#1"]
    peers.close()


def test_peer_on_another_host_is_not_probed(context: zmq.Context[Socket]) -> None:
    """A firewall may refuse the connection too."""
    waiter = Poller()
    connection = PeerConnection(context.socket(zmq.DEALER), *["tcp://192.0.2.1:7501"] * 2)
    watch = DisconnectWatch(waiter)

    watch.add("n2#1", connection)

    assert list(waiter._sources.values()) == []
    assert watch.take_gone() == []
    connection.close()


def test_removed_peer_is_no_longer_probed(context: zmq.Context[Socket]) -> None:
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    watch = peers.watch_disconnects(waiter)
    before = count_descriptors()
    for _ in range(20):
        listener = sockets.create_server(("127.0.0.1", 0))
        peers.follow({"n2#1": f"tcp://127.0.0.1:{listener.getsockname()[1]}"})
        connection, _ = listener.accept()
        greet(connection)
        wait_until_connected(peers, waiter)
        end(listener, connection)
        assert wait_until_gone(watch, waiter) == ["n2#1"]
        [monitor] = list(waiter._sources.values())
        assert monitor in watch.sources

        peers.follow({})

        assert list(waiter._sources.values()) == []
        assert watch.take_gone() + watch.probe_again() == []
        assert monitor not in watch.sources
    wait_until(lambda: count_descriptors() <= before + 5, "libzmq has closed the sockets")
    peers.close()


def greet(connection: sockets.socket) -> None:
    """Complete a handshake as a ROUTER: ZMTP 3.0, NULL mechanism."""
    connection.sendall(b"\xff" + bytes(8) + b"\x7f\x03\x00NULL" + bytes(16) + b"\x00" + bytes(31))
    ready = b"\x05READY\x0bSocket-Type\x00\x00\x00\x06ROUTER\x08Identity\x00\x00\x00\x00"
    connection.sendall(b"\x04" + bytes([len(ready)]) + ready)


def end(listener: sockets.socket, connection: sockets.socket) -> None:
    """Close the port, and then the connection."""
    listener.close()
    connection.close()


def wait_until_gone(watch: DisconnectWatch, waiter: Poller) -> list[str]:
    """Poll as the loop does until a peer is reported; return the reported peers."""
    gone: list[str] = []
    while not gone:
        assert waiter.poll(WAIT_MS), "the end of a connection wakes the loop"
        gone = watch.take_gone()
    return gone


def test_peer_connections_follow_the_configuration(context: zmq.Context[Socket]) -> None:
    first, second = (listening(context, "tcp://127.0.0.1:*") for _ in range(2))
    waiter = Poller()
    peers = listening(context, "tcp://127.0.0.1:*")
    peers.watch_disconnects(waiter)
    both = {"n2#1": endpoint_of(first), "n3#1": endpoint_of(second)}

    for _ in range(20):
        peers.follow(both)
        peers.follow({"n2#1": both["n2#1"]})
        assert not peers.send("n3#1", b"nobody is there")
    wait_until(lambda: peers.send("n2#1", b"hello"))
    peers.follow(both)

    assert peers.send("n2#1", b"still connected")
    wait_until(lambda: peers.send("n3#1", b"hello"))
    for one in (peers, first, second):
        one.close()
