"""Sockets that require keys: who can connect, and whose messages are accepted."""

import contextlib
import select
import socket
import struct
import time
from types import SimpleNamespace

import msgspec
import pytest
import zmq

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.common.formats.key_files import (
    encrypt,
    read_client_keys,
    read_node_keys,
    read_trusted,
    require_keys,
)
from raftcache.errors import KeyFileError
from raftcache.protocol.join import JoinRequest, encode_join_frame
from raftcache.protocol.peer import PeerFrame, encode_peer_frame
from raftcache.protocol.senders import sender_of
from raftcache.transport import authenticated_connections
from raftcache.transport.authenticated_connections import byte_counts
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.curve import Authenticator
from raftcache.transport.event_socket import LIVE_TOPIC, Publisher
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.rejected_connections import RejectedConnections
from tests.support.slow_link import SlowLink
from tests.support.waiting import wait_until

REJECTED_MAX = 10
"""How many connections of strangers are kept open."""
GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"CURVE".ljust(52, b"\0")
ENDLESS_COMMAND = b"\x06" + (5_000).to_bytes(8) + bytes(1_000)


class Node:
    """The protected sockets of one node, and programs that connect to them."""

    def __init__(self, path):
        self.folder = CredentialFolder.create(path, ["n1", "n2", "n3"])
        self.folder.add_client("web", "write")
        self.context = zmq.Context()
        keys, trusted = read_node_keys(path, "n1"), read_trusted(path)
        self.authenticator = Authenticator(
            self.context, keys, trusted, RejectedConnections(REJECTED_MAX)
        )
        limits = {"connections_max": 10, "authenticator": self.authenticator}
        endpoint = "tcp://127.0.0.1:*"
        self.peers = PeerSockets(self.context, endpoint, frame_bytes_max=10_000, **limits)
        self.clients = ClientSocket(self.context, endpoint, frame_bytes_max=10_000, **limits)
        self.publisher = Publisher(self.context, endpoint, **limits)
        self.others = zmq.Context()
        self.made = []

    def client(self, name="web"):
        return read_client_keys(self.folder.path / f"client-{name}.json")

    def node(self, name):
        return read_node_keys(self.folder.path, name)

    def connect(self, listening, keys, *, kind=zmq.DEALER):
        """Connect a new socket with these keys; return it and the events of its handshake."""
        return self.connect_to(endpoint_of(listening), keys, kind=kind)

    def connect_to(self, endpoint, keys, *, kind=zmq.DEALER):
        made = self.others.socket(kind)
        made.setsockopt(zmq.LINGER, 0)
        if keys is not None:
            encrypt(made, keys, self.node("n1").cluster[0].public)
        events = made.get_monitor_socket()
        made.connect(endpoint)
        self.made += [made, events]
        return made, events

    def outcome(self, events):
        """Return how a handshake ended."""

        def result():
            if not self.authenticator.socket.closed:
                self.authenticator.answer()
            while events.poll(1):
                kind = struct.unpack("=HI", events.recv_multipart()[0])[0]
                if kind == zmq.Event.HANDSHAKE_SUCCEEDED:
                    return "accepted"
                if kind & (
                    zmq.Event.HANDSHAKE_FAILED_AUTH
                    | zmq.Event.HANDSHAKE_FAILED_PROTOCOL
                    | zmq.Event.HANDSHAKE_FAILED_NO_DETAIL
                ):
                    return "refused"
            return None

        return wait_until(result, pause_s=0)

    def trust(self):
        """Apply what the folder says at present; return whether a key is not trusted any more."""
        return self.authenticator.update(self.node("n1"), read_trusted(self.folder.path))

    def until(self, condition):
        """Serve the sockets until the condition is true."""

        def serve():
            self.authenticator.answer()
            self.publisher.read_subscriptions()
            for each in (self.peers, self.clients, self.publisher):
                each.connections.enforce()

        return wait_until(lambda: condition() or serve(), pause_s=0.001)

    def close(self):
        for listening in (self.peers, self.clients, self.publisher):
            listening.close()
        for made in self.made:
            made.close(0)
        self.others.destroy(linger=0)
        self.context.destroy(linger=0)


@pytest.fixture
def node(tmp_path):
    made = Node(tmp_path / "keys")
    yield made
    made.close()


def test_only_trusted_keys_can_connect(node):
    stranger = CredentialFolder.create(node.folder.path.parent / "other", ["n1"])
    unknown = read_client_keys(stranger.path / "client-admin.json")
    clients, events, peers = node.clients.router, node.publisher.socket, node.peers.router

    def outcome(listening, keys):
        kind = zmq.SUB if listening is events else zmq.DEALER
        return node.outcome(node.connect(listening, keys, kind=kind)[1])

    assert outcome(clients, node.client()) == outcome(events, node.client()) == "accepted"
    assert outcome(peers, node.node("n2")) == "accepted"
    assert outcome(clients, unknown) == outcome(events, unknown) == "refused"
    assert outcome(clients, node.node("n2")) == outcome(peers, node.client()) == "refused"
    assert outcome(clients, None) == outcome(peers, None) == outcome(events, None) == "refused"
    assert node.authenticator.rejected == 4


def test_connections_are_refused_without_an_authenticator(node):
    """Otherwise a defect at the start of a node would open it to everybody."""
    node.authenticator.socket.close()

    for listening, keys, kind in (
        (node.clients.router, node.client(), zmq.DEALER),
        (node.publisher.socket, node.client(), zmq.SUB),
        (node.peers.router, node.node("n2"), zmq.DEALER),
    ):
        assert node.outcome(node.connect(listening, keys, kind=kind)[1]) == "refused"


def frame_of(source):
    return encode_peer_frame(PeerFrame("c", f"{source}#1", "n1#1", []))


def request_of(name):
    return encode_join_frame(
        JoinRequest("c", name, 0, "claim", "tcp://127.0.0.1:1", "tcp://127.0.0.1:2")
    )


@pytest.mark.parametrize("make", [frame_of, request_of])
def test_node_cannot_send_as_another_node(node, make):
    dealer, events = node.connect(node.peers.router, node.node("n2"))
    assert node.outcome(events) == "accepted"

    for name in ("n3", "n1", "n2"):
        dealer.send(make(name))
    dealer.send(b"\xc1nothing")

    received = []
    node.until(lambda: received.extend(node.peers.receive(10)) or node.peers.forged == 3)
    assert received == [make("n2")]


def test_role_is_looked_up_for_each_request(node):
    dealer, events = node.connect(node.clients.router, node.client())
    assert node.outcome(events) == "accepted"

    def role():
        dealer.send_multipart([b"", b"request"])
        [frames] = node.until(lambda: node.clients.receive(1))
        assert frames[1:] == [b"", b"request"]
        node.clients.send(frames[:2], b"reply")
        assert dealer.recv_multipart() == [b"", b"reply"]
        return frames[0].role

    assert role() == "write"
    node.folder.revoke("web")
    assert node.trust()
    assert role() is None


def test_revoked_keys_lose_their_connections(node):
    _, active = node.connect(node.clients.router, node.client())
    talker, events = node.connect(node.clients.router, node.client())
    subscriber, subscribed = node.connect(node.publisher.socket, node.client(), kind=zmq.SUB)
    subscriber.setsockopt(zmq.SUBSCRIBE, b"raft")
    admin, others = node.connect(node.clients.router, node.client("admin"))
    assert {node.outcome(each) for each in (active, events, subscribed, others)} == {"accepted"}
    for dealer in (talker, admin):
        dealer.send_multipart([b"", b"request"])
        node.until(lambda: node.clients.receive(1))
    node.until(lambda: len(node.publisher.connections._keys) == 1)

    node.folder.revoke("web")
    node.trust()
    node.clients.authentication.disconnect()
    node.publisher.authentication.disconnect()

    node.until(lambda: len(node.clients.connections.open) == 1)
    node.until(lambda: not node.publisher.connections.open)
    admin.send_multipart([b"", b"request"])
    assert node.until(lambda: node.clients.receive(1))


def test_revoked_key_loses_a_connection_whose_first_message_comes_after_the_revocation(node):
    """Otherwise a client whose key was replaced would be refused over it forever."""
    late, events = node.connect(node.clients.router, node.client())
    admin, others = node.connect(node.clients.router, node.client("admin"))
    assert node.outcome(events) == node.outcome(others) == "accepted"

    node.folder.revoke("web")
    node.trust()
    node.clients.authentication.disconnect()
    for dealer in (late, admin):
        dealer.send_multipart([b"", b"request"])
        wait_until(lambda: node.clients.receive(1))

    node.until(lambda: len(node.clients.connections.open) == 1)
    admin.send_multipart([b"", b"request"])
    assert node.until(lambda: node.clients.receive(1))


def test_revoked_key_loses_a_connection_that_was_taken_for_another_one(node):
    """A message of an ended connection may be read after a new one has got its descriptor."""
    dealer, events = node.connect(node.clients.router, node.client())
    assert node.outcome(events) == "accepted"
    connections = node.clients.connections
    connections.update()
    [descriptor] = connections.open
    connections.identify(descriptor, node.client("admin").public)

    node.folder.revoke("web")
    node.trust()
    node.clients.authentication.disconnect()
    dealer.send_multipart([b"", b"request"])
    wait_until(lambda: node.clients.receive(1))

    node.until(lambda: not connections.open)


def test_connections_that_never_authenticate_are_counted(node):
    address, port = node.clients.router.getsockopt_string(zmq.LAST_ENDPOINT)[6:].split(":")

    with socket.create_connection((address, int(port))) as stranger:
        stranger.send(b"GET / HTTP/1.1\r\n\r\n")
        node.until(lambda: node.clients.connections.cut == 1)
    node.connect(node.clients.router, node.client())[0].send_multipart([b"", b"request"])

    assert node.until(lambda: node.clients.receive(1))
    assert (node.clients.connections.cut, node.clients.connections.count) == (1, 1)


@pytest.mark.slow
def test_unauthenticated_connections_cannot_lock_out_clients(node, monkeypatch):
    monkeypatch.setattr(authenticated_connections, "UNAUTHENTICATED_MAX", 5)
    port = port_of(node.clients.router)
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(30)]
    limit = node.clients.connections

    node.until(lambda: limit.cut >= 25)
    dealer, _ = node.connect(node.clients.router, node.client())
    dealer.send_multipart([b"", b"request"])

    assert node.until(lambda: node.clients.receive(1))
    assert limit.count == 1

    def ended():
        """Return the clients whose connections were closed."""
        return [one for one in silent if select.select([one], [], [], 0)[0] and not one.recv(100)]

    node.until(lambda: limit.cut == len(silent) and len(ended()) == len(silent) - REJECTED_MAX)
    for one in silent:
        one.close()


def endpoint_of(listening):
    return listening.getsockopt_string(zmq.LAST_ENDPOINT)


def port_of(listening):
    return int(endpoint_of(listening).rpartition(":")[2])


@pytest.mark.slow
def test_clients_and_subscribers_connect_over_a_slow_link(node):
    """The HELLO arrives after two seconds, and the handshake ends after three."""
    with (
        SlowLink(endpoint_of(node.clients.router), 0.55) as to_clients,
        SlowLink(endpoint_of(node.publisher.socket), 0.55) as to_events,
    ):
        dealer, _ = node.connect_to(to_clients.endpoint, node.client())
        subscriber, _ = node.connect_to(to_events.endpoint, node.client(), kind=zmq.SUB)
        dealer.send_multipart([b"", b"request"])
        subscriber.subscribe(LIVE_TOPIC)
        limits = node.clients.connections, node.publisher.connections

        def is_cut():
            return any(limit.cut for limit in limits)

        node.until(lambda: is_cut() or node.clients.receive(1))
        node.until(lambda: is_cut() or node.publisher.has_live_subscribers())

        assert not is_cut()


@pytest.mark.parametrize(
    ("sent", "checks"),
    [(b"", 1), (GREETING[:10], 6), (GREETING, 6), (GREETING + ENDLESS_COMMAND, 6)],
    ids=["nothing", "a signature", "a greeting", "more than a HELLO has"],
)
def test_a_stranger_never_counts_as_a_client(node, monkeypatch, sent, checks):
    clock = SimpleNamespace(monotonic=lambda: now)
    monkeypatch.setattr(authenticated_connections, "time", clock)
    now = 0.0
    limit = node.clients.connections

    with socket.create_connection(("127.0.0.1", port_of(node.clients.router))) as stranger:
        stranger.sendall(sent)
        node.until(lambda: [byte_counts(it)[0] for it in limit.open] == [len(sent)])
        for _ in range(checks):
            assert (limit.count, limit.cut) == (0, 0)
            now += authenticated_connections.CHECK_S
            limit.enforce()

        assert (limit.count, limit.cut) == (0, 1)


def test_an_idle_client_counts_as_a_client(node, monkeypatch):
    _, events = node.connect(node.clients.router, node.client())
    assert node.outcome(events) == "accepted"
    monkeypatch.setattr(authenticated_connections, "CHECK_S", 0)
    limit = node.clients.connections

    limit.enforce()

    assert (limit.count, limit.cut) == (1, 0)


@pytest.mark.slow
def test_most_unauthenticated_connections_never_reach_libzmq(node, monkeypatch):
    monkeypatch.setattr(authenticated_connections, "REJECTED_MAX", 1)
    address = node.clients.router.getsockopt_string(zmq.LAST_ENDPOINT)[6:].split(":")
    client, _ = node.connect(node.clients.router, node.client())

    def is_greeted():
        """Connect, and return whether libzmq answers, before the connection is closed."""
        with socket.create_connection(address) as stranger:
            node.until(lambda: select.select([stranger], [], [], 0)[0])
            with contextlib.suppress(ConnectionResetError):
                return bool(stranger.recv(100))
        return False

    assert is_greeted()
    node.until(lambda: not is_greeted())
    node.until(is_greeted)
    for dealer in (client, node.connect(node.clients.router, node.client())[0]):
        dealer.send_multipart([b"", b"request"])
        assert node.until(lambda: node.clients.receive(1))


@pytest.mark.parametrize("is_old_key_removed", [False, True])
def test_a_peer_is_reached_while_the_key_of_the_cluster_is_replaced(node, is_old_key_removed):
    """The socket was created with the old key, and the peer uses the new one."""
    node.folder.replace("cluster", proceed=False)
    node.trust()
    node.folder.replace("cluster", proceed=True)
    context = zmq.Context()
    other = Authenticator(context, node.node("n2"), read_trusted(node.folder.path))
    listening = PeerSockets(
        context, "tcp://127.0.0.1:*", frame_bytes_max=9_999, connections_max=9, authenticator=other
    )
    node.peers.connect("n2#1", listening.router.getsockopt_string(zmq.LAST_ENDPOINT))
    if is_old_key_removed:
        node.folder.replace("cluster", proceed=True)
        node.trust()

    def arrived():
        other.answer()
        node.peers.replace_dead(int(time.monotonic() * 1_000))
        node.peers.send("n2#1", frame_of("n1"))
        return listening.receive(1)

    try:
        assert node.until(arrived) == [frame_of("n1")]
    finally:
        context.destroy(linger=0)


def test_a_snapshot_is_sent_with_the_key_of_the_cluster_that_has_reached_the_peer(node):
    """A handshake has failed earlier, and the peer has not restarted with the new key yet."""
    context = zmq.Context()
    other = Authenticator(context, node.node("n2"), read_trusted(node.folder.path))
    listening = PeerSockets(
        context, "tcp://127.0.0.1:*", frame_bytes_max=9_999, connections_max=9, authenticator=other
    )
    endpoint = listening.router.getsockopt_string(zmq.LAST_ENDPOINT)
    node.authenticator.try_other_key(endpoint)
    node.peers.connect("n2#1", endpoint)
    node.folder.replace("cluster", proceed=False)
    node.trust()

    def arrived():
        other.answer()
        node.peers.replace_dead(int(time.monotonic() * 1_000))
        node.peers.send("n2#1", frame_of("n1"), bulk=True)
        return listening.receive(1)

    try:
        assert node.until(arrived) == [frame_of("n1")]
    finally:
        context.destroy(linger=0)


@pytest.mark.parametrize(
    ("endpoint", "is_local"),
    [
        ("tcp://127.0.0.1:1", True),
        ("tcp://127.9.9.9:1", True),
        ("tcp://[::1]:1", True),
        ("tcp://localhost:1", True),
        ("ipc://admin.sock", True),
        ("tcp://0.0.0.0:1", False),
        ("tcp://*:1", False),
        ("tcp://[::]:1", False),
        ("tcp://10.0.0.1:1", False),
        ("tcp://n1.example:1", False),
        ("tcp://127.0.0.1.example:1", False),
        ("tcp://lo:1", False),
    ],
)
def test_keys_are_required_where_other_hosts_can_connect(endpoint, is_local):
    require_keys([endpoint], "keys")
    if is_local:
        require_keys([endpoint], "")
    else:
        with pytest.raises(KeyFileError, match="raftcache credentials create"):
            require_keys(["tcp://127.0.0.1:1", endpoint], "")


def test_the_sender_of_a_frame_is_read_without_decoding_all_of_it():
    assert sender_of(frame_of("n2")) == "n2"
    assert sender_of(request_of("n3")) == "n3"
    for data in (b"", b"\xc1", b"\x90", msgspec.msgpack.encode([1, 2]), b"\xff" * 50):
        assert sender_of(data) == ""
