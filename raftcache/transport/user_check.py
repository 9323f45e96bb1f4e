"""Keeps other local users away from the sockets of a node that has no credentials.

A message names only the descriptor of its connection, which may belong to another connection by the
time the message is read. So each handshake waits for the check (ZeroMQ's ZAP), and libzmq attaches
the answer to all messages of the connection. Its question names no descriptor either. The answer
therefore lists all connections that are refused at that moment, and a message is refused if its own
descriptor is in its list.

That needs libzmq to report a connection before it asks about it, which holds with one I/O thread.
"""

from contextlib import suppress
from socket import AF_INET, AF_INET6
from typing import Final

import msgspec
import zmq

from raftcache.common.system.local_users import LocalUsers, Refusal
from raftcache.common.system.socket_owners import NoOwner

from .connection_limit import ConnectionLimit, borrow, shut_down
from .poller import has_input
from .socket_options import NOBLOCK, Socket, new_socket

ZAP_ENDPOINT: Final = "inproc://zeromq.zap.01"
REFUSED_CLIENTS_MAX: Final = 64
"""How many refused clients stay connected to learn the reason. More could crowd out the others."""

_encode: Final = msgspec.json.Encoder().encode
_decode: Final = msgspec.json.Decoder(dict[int, int | NoOwner]).decode


class CheckedConnections(ConnectionLimit):
    """The connections of the socket for "clients", "peers" or "events" (``port``).

    Only the socket for clients can explain a refusal, so the others close the connection.
    """

    def __init__(self, socket: Socket, connections_max: int, users: LocalUsers, port: str) -> None:
        super().__init__(socket, connections_max)
        self._users = users
        self._port = port
        self._refused_max = REFUSED_CLIENTS_MAX if port == "clients" else 0
        self._new: dict[int, None] = {}
        self._refused: dict[int, int | NoOwner] = {}
        """The owners of the refused connections, oldest first."""

    def check(self) -> bytes:
        """Check the new connections, and return the answer for a handshake."""
        self.update()
        new, self._new = self._new, {}
        for descriptor in new:
            if refusal := self._check_connection(descriptor):
                self._refuse(descriptor, refusal)
        return _encode(self._refused)

    def _check_connection(self, descriptor: int) -> Refusal | None:
        with suppress(OSError), borrow(descriptor, family=-1) as connection:
            if connection.family in (AF_INET, AF_INET6):
                return self._users.refusal_of(connection)
        return Refusal(NoOwner.CLOSED)  # The descriptor is free, or has another use by now.

    def _refuse(self, descriptor: int, refusal: Refusal) -> None:
        self._refused[descriptor] = refusal.owner
        self.on_refusal()
        # A client that has found another node may close during the handshake, and deserves no
        # warning. Its descriptor may belong to another socket by now.
        if refusal.owner is NoOwner.CLOSED:
            return
        self._users.log(refusal, self._port)
        connected = [each for each, owner in self._refused.items() if owner is not NoOwner.CLOSED]
        if len(connected) > self._refused_max:
            shut_down(connected[-self._refused_max - 1])

    def _on_accepted(self, descriptor: int) -> None:
        self._new[descriptor] = None
        super()._on_accepted(descriptor)

    def _on_ended(self, descriptor: int) -> None:
        self._new.pop(descriptor, None)
        self._refused.pop(descriptor, None)
        super()._on_ended(descriptor)


class UserCheck:
    """Answers libzmq's questions about new connections. Create it before the sockets."""

    def __init__(self, context: zmq.Context[Socket], users: LocalUsers) -> None:
        assert context.get(zmq.IO_THREADS) == 1, "a connection is reported before its handshake"
        self._users = users
        self._checked: dict[bytes, CheckedConnections] = {}
        self.socket = new_socket(context, zmq.ROUTER)
        self.socket.bind(ZAP_ENDPOINT)

    def protect(self, socket: Socket, connections_max: int, port: str) -> CheckedConnections:
        """Make the handshakes of a socket wait for the check. Call this before ``bind``."""
        socket.setsockopt(zmq.ZAP_DOMAIN, port.encode())
        socket.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)
        connections = CheckedConnections(socket, connections_max, self._users, port)
        self._checked[port.encode()] = connections
        return connections

    def answer(self) -> None:
        """Let the waiting handshakes continue."""
        while has_input(self.socket):
            sender, _, version, request, domain, *_ = self.socket.recv_multipart(NOBLOCK)
            verdict = [b"200", b"OK", self._checked[domain].check(), b""]
            self.socket.send_multipart([sender, b"", version, request, *verdict], NOBLOCK)


def refusal_of(frame: zmq.Frame) -> Refusal | None:
    """Return why the connection of a received frame is refused; None if it is admitted."""
    try:
        owner = _decode(str(frame.get("User-Id"))).get(int(frame.get(zmq.SRCFD)))
    except (zmq.ZMQError, msgspec.DecodeError):
        return Refusal(NoOwner.FAILED)
    return None if owner is None else Refusal(owner)
