"""Without credentials, the sockets of a node admit only certain local users.

The clients speak ZeroMQ's protocol by hand, so that they can send and close at exact moments.
"""

import json
import os
import socket
from contextlib import ExitStack, nullcontext

import pytest
import zmq

from raftcache.common.system.local_users import LocalUsers
from raftcache.common.system.tcp_keepalive import reset_on_close
from raftcache.transport import user_check
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.event_socket import Publisher
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.poller import has_input
from raftcache.transport.user_check import REFUSED_CLIENTS_MAX, UserCheck
from tests.support.users import OTHER, as_another_user, is_root, needs_lookup
from tests.support.waiting import wait_until

pytestmark = [is_root, needs_lookup]

GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(52, b"\0")
SUBSCRIPTION = b"\x00\x01\x01"
HOSTS = ["127.0.0.1", "::1"]


def ready(kind, routing_id=b""):
    body = b"\x05READY\x0bSocket-Type" + len(kind).to_bytes(4) + kind
    body += b"\x08Identity" + len(routing_id).to_bytes(4) + routing_id
    return bytes([4, len(body)]) + body


def message(body):
    return bytes([0, len(body)]) + body


def request(key):
    return b"\x01\x00" + message(json.dumps({"op": "get", "key": key, "id": 7}).encode())


class Ports(ExitStack):
    """The three sockets of a node, which the test serves step by step."""

    def __init__(self, context, host="127.0.0.1", users=()):
        super().__init__()
        self.host = host
        local_users = LocalUsers(users)
        self.callback(local_users.close)
        self.check = UserCheck(context, local_users)
        self.callback(self.check.socket.close)
        endpoint = f"tcp://[{host}]:*" if ":" in host else f"tcp://{host}:*"
        options = {"connections_max": 1_000, "authenticator": self.check}
        self.clients = ClientSocket(context, endpoint, frame_bytes_max=1_000, **options)
        self.peers = PeerSockets(context, endpoint, frame_bytes_max=1_000, **options)
        self.events = Publisher(context, endpoint, **options)
        for each in (self.clients, self.peers, self.events):
            self.callback(each.close)
        self.requests, self.frames = [], []

    def greet(self, server, *, is_other, kind=b"DEALER", routing_id=b""):
        """Connect, and begin the handshake."""
        port = int(server.getsockopt_string(zmq.LAST_ENDPOINT).rpartition(":")[2])
        with as_another_user() if is_other else nullcontext():
            connection = self.enter_context(socket.create_connection((self.host, port)))
        connection.sendall(GREETING + ready(kind, routing_id))
        connection.setblocking(False)
        return connection

    def connect(self, server, data, **options):
        connection = self.greet(server, **options)
        self.read_until(connection, b"READY")
        connection.sendall(data)
        return connection

    def serve(self):
        self.check.answer()
        self.requests += [json.loads(frames[-1])["key"] for frames in self.clients.receive(100)]
        self.frames += self.peers.receive(100)
        self.events.read_subscriptions()
        self.events.publish(b"secret")

    def serve_until(self, condition):
        wait_until(lambda: self.serve() or condition())

    def read_until(self, connection, text=None):
        """Return what a connection gets up to a text, or with None up to its end."""
        received = bytearray()

        def is_complete():
            try:
                received.extend(data := connection.recv(10_000))
            except BlockingIOError:
                return False
            except ConnectionResetError:
                data = b""
            return not data if text is None else text in received

        self.serve_until(is_complete)
        return bytes(received)


@pytest.mark.parametrize("host", HOSTS)
@pytest.mark.parametrize("routing_id", [b"", b"own"])
def test_a_refused_client_is_told_why_at_each_request(context, host, routing_id, caplog):
    with Ports(context, host) as ports:
        router = ports.clients.router
        other = ports.connect(router, request("a"), is_other=True, routing_id=routing_id)
        for _ in range(2):
            reply = ports.read_until(other, b"RAFTCACHE_USERS")
            assert b'"forbidden"' in reply
            assert b'"id":7' in reply
            assert b"`users: [%d]`" % OTHER in reply
            other.sendall(request("b"))

        ports.connect(router, request("own"), is_other=False)
        ports.serve_until(lambda: ports.requests)

        assert ports.requests == ["own"]
        assert caplog.text.count(f"the user {OTHER} has no access") == 1


@pytest.mark.parametrize("host", HOSTS)
def test_the_ports_for_peers_and_events_only_close(context, host):
    with Ports(context, host) as ports:
        peer = ports.greet(ports.peers.router, is_other=True)
        subscriber = ports.greet(ports.events.socket, is_other=True, kind=b"SUB")

        assert len(ports.read_until(peer)) <= len(GREETING)
        assert len(ports.read_until(subscriber)) <= len(GREETING)

        ports.connect(ports.peers.router, message(b"own"), is_other=False)
        own = ports.connect(ports.events.socket, SUBSCRIPTION, is_other=False, kind=b"SUB")
        ports.read_until(own, b"secret")
        ports.serve_until(lambda: ports.frames)
        assert ports.frames == [b"own"]


def test_a_frame_that_gets_in_before_the_close_is_dropped(context, monkeypatch):
    monkeypatch.setattr(user_check, "shut_down", lambda _descriptor: None)
    with Ports(context) as ports:
        ports.connect(ports.peers.router, message(b"vote"), is_other=True)

        ports.serve_until(lambda: ports.peers.forged or ports.frames)

        assert not ports.frames


def test_a_named_user_is_served_at_every_port(context):
    with Ports(context, users=[str(OTHER)]) as ports:
        ports.connect(ports.clients.router, request("a"), is_other=True)
        ports.connect(ports.peers.router, message(b"vote"), is_other=True)
        subscriber = ports.connect(ports.events.socket, SUBSCRIPTION, is_other=True, kind=b"SUB")

        ports.read_until(subscriber, b"secret")
        ports.serve_until(lambda: (ports.requests, ports.frames) == (["a"], [b"vote"]))


def test_a_message_stays_refused_when_the_owner_gets_its_descriptor(context):
    with Ports(context) as ports:
        router, connections = ports.clients.router, ports.clients.connections
        other = ports.connect(router, request("other"), is_other=True)
        wait_until(lambda: has_input(router))
        [descriptor], address = connections.open, other.getpeername()
        own = ports.enter_context(socket.socket())  # It must not take the free descriptor itself.
        other.shutdown(socket.SHUT_RDWR)
        wait_until(lambda: not os.path.lexists(f"/proc/self/fd/{descriptor}"))
        own.connect(address)
        own.sendall(GREETING + ready(b"DEALER"))
        wait_until(lambda: has_input(ports.check.socket))
        ports.check.answer()
        assert connections.open == {descriptor}

        own.setblocking(False)
        ports.read_until(own, b"READY")
        own.sendall(request("own"))
        ports.serve_until(lambda: ports.requests)

        assert ports.requests == ["own"]


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("port", ["clients", "peers"])
def test_a_connection_that_closes_during_the_handshake_is_not_logged(context, caplog, port, resets):
    with Ports(context) as ports:
        router = getattr(ports, port).router
        encode = request if port == "clients" else lambda text: message(text.encode())
        other = ports.greet(router, is_other=True)
        wait_until(lambda: has_input(ports.check.socket))
        other.recv(1_000)
        if resets:
            reset_on_close(other)
        other.close()
        ports.serve()

        ports.connect(router, encode("own"), is_other=False)
        ports.serve_until(lambda: ports.requests or ports.frames)

        assert ports.requests + [frame.decode() for frame in ports.frames] == ["own"]
        assert "`users: all`" not in caplog.text


def test_only_the_newest_refused_clients_stay_connected(context):
    with Ports(context) as ports:
        others = []
        for _ in range(REFUSED_CLIENTS_MAX + 1):
            others.append(ports.connect(ports.clients.router, request("a"), is_other=True))
            ports.read_until(others[-1], b"forbidden")

        ports.read_until(others[0])
        others[1].sendall(request("a"))
        ports.read_until(others[1], b"forbidden")
