"""Sends requests to several nodes at once over ZeroMQ (docs/reference/protocol.md).

Requests are only sent over completed connections (IMMEDIATE), and are dropped when the socket is
closed (LINGER 0). So a request that :meth:`Prober.ask` has not sent never will be.
"""

import contextlib
import itertools
import socket
import threading
import time
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
import zmq

from raftcache.client.connections.shared.connector import Connector
from raftcache.common.formats.key_files import ClientKeys, encrypt
from raftcache.common.network.addresses import split_address
from raftcache.common.system.tcp_keepalive import SILENCE_SECONDS, limit_silence
from raftcache.protocol.fault_rules import PROBE

from ...progress import within_limit

Reply = dict[str, Any]

NEAR_SECONDS = 0.2
"""Over a link with a shorter round trip, the usual time limits are enough."""
_CONNECT_SECONDS = 2.0
"""The time limit of one attempt to connect. It avoids the exponential backoff of TCP."""
_POLL_MS_MAX = 60_000
"""The longest single poll. A user's timeout may be too large for ZeroMQ."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


class Prober:
    """Sends requests; it keeps a socket for each node until :meth:`close`.

    With ``keys``, the connections are encrypted. While the key of a cluster is replaced there are
    two, and each node accepts one of them. So there is a socket for each until one has connected.

    ``link_seconds`` is the time that a slow link may need to connect and to carry a request and its
    reply. It is added to every time limit. ``timeout`` is the longest wait that the caller plans.
    """

    def __init__(
        self,
        endpoints: Mapping[str, str],
        keys: ClientKeys | None = None,
        *,
        link_seconds: float = 0,
        timeout: float = 0,
    ) -> None:
        # The handshake of TCP is one of at least three round trips before the first reply.
        self._connect_seconds = min(max(_CONNECT_SECONDS, timeout / 3), SILENCE_SECONDS)
        self._link_seconds = link_seconds
        self._endpoints = endpoints
        self._keys = keys
        self._context = zmq.Context()
        self._sockets: dict[str, list[zmq.Socket[bytes]]] = {}
        self._connectors: dict[zmq.Socket[bytes], Connector] = {}
        self._ids = itertools.count(1)

    def close(self) -> None:
        """Close all sockets, and drop unsent requests."""
        self._context.destroy(linger=0)

    def ask(
        self,
        names: Iterable[str],
        fields: Reply,
        seconds: float,
        *,
        others_seconds: float | None = None,
    ) -> dict[str, Reply | None]:
        """Send the same request to several nodes; wait for all replies, at most for ``seconds``.

        The reply of a node that has not answered is None. With ``others_seconds``, wait only this
        long for the others once a node has answered.

        Replies are matched by ``id``. Some operations use that field themselves, so an existing
        value is kept.
        """
        number = fields.get("id", next(self._ids))
        body = _encode({**fields, "id": number})
        replies: dict[str, Reply | None] = dict.fromkeys(names)
        poller = zmq.Poller()
        by_socket = {made: name for name in replies for made in self._sockets_of(name)}
        for made in by_socket:
            poller.register(made, zmq.POLLOUT | zmq.POLLIN)
        deadline = time.monotonic() + within_limit(seconds + self._link_seconds)
        while None in replies.values():
            left_ms = int((deadline - time.monotonic()) * 1000)
            if left_ms <= 0:
                break
            for ready_socket, events in self._poll(poller, left_ms):
                name = by_socket[ready_socket]
                if ready_socket.closed:
                    continue
                if events & zmq.POLLIN and (reply := _receive(ready_socket, number)):
                    replies[name] = reply
                    poller.unregister(ready_socket)
                    if others_seconds is not None:
                        deadline = min(deadline, time.monotonic() + others_seconds)
                elif events & zmq.POLLOUT and _send(ready_socket, body):
                    poller.modify(ready_socket, zmq.POLLIN)
                    self._close_others(name, ready_socket, poller)
        return replies

    def await_connection(self, names: Iterable[str], seconds: float) -> bool:
        """Wait until one of these nodes is connected; return False after ``seconds``."""
        poller = zmq.Poller()
        for name in names:
            for made in self._sockets_of(name):
                poller.register(made, zmq.POLLOUT)
        deadline = time.monotonic() + within_limit(seconds)
        while (left_ms := int((deadline - time.monotonic()) * 1000)) > 0:
            if self._poll(poller, left_ms):
                return True
        return False

    def query(
        self, names: Iterable[str], op: str, seconds: float, others_seconds: float | None = None
    ) -> dict[str, Reply]:
        """Ask for an operation without arguments; return only the successful replies."""
        replies = self.ask(names, {"op": op}, seconds, others_seconds=others_seconds)
        return {name: reply for name, reply in replies.items() if reply and reply.get("ok")}

    def statuses(self, names: Iterable[str], seconds: float) -> dict[str, Reply]:
        """Return the status of every node that answers in time."""
        return self.query(names, "status", seconds)

    def _poll(self, poller: zmq.Poller, left_ms: int) -> "list[tuple[zmq.Socket[bytes], int]]":
        """Wait for events. It may end early, to connect to a host whose address was found."""
        pauses = [int(connector.advance() or left_ms) for connector in self._connectors.values()]
        return poller.poll(min(left_ms, _POLL_MS_MAX, *pauses))

    def _sockets_of(self, name: str) -> "list[zmq.Socket[bytes]]":
        if any(map(self._has_moved, self._sockets.get(name, ()))):
            for made in self._sockets.pop(name):
                self._close(made)
        if name not in self._sockets:
            servers = [""] if self._keys is None else self._keys.cluster
            self._sockets[name] = [self._connect(self._endpoints[name], key) for key in servers]
        return self._sockets[name]

    def _has_moved(self, made: "zmq.Socket[bytes]") -> bool:
        return self._connectors[made].is_outdated() and not made.poll(0, zmq.POLLOUT)

    def _close(self, made: "zmq.Socket[bytes]") -> None:
        del self._connectors[made]
        made.close()

    def _connect(self, endpoint: str, server_key: str) -> "zmq.Socket[bytes]":
        made = self._context.socket(zmq.DEALER)
        made.setsockopt(zmq.IMMEDIATE, 1)
        made.setsockopt(zmq.CONNECT_TIMEOUT, int(1_000 * self._connect_seconds))
        limit_silence(made)
        made.setsockopt(zmq.LINGER, 0)
        made.setsockopt(zmq.RECONNECT_IVL, 10)
        made.setsockopt(zmq.RECONNECT_IVL_MAX, 50)
        if self._keys is not None:
            encrypt(made, self._keys, server_key)
        self._connectors[made] = Connector(made, endpoint)
        return made

    def _close_others(self, name: str, connected: "zmq.Socket[bytes]", poller: zmq.Poller) -> None:
        for other in self._sockets[name]:
            if other is not connected:
                poller.unregister(other)
                self._close(other)
        self._sockets[name] = [connected]


def is_listening(endpoint: str) -> bool:
    """Return whether a process accepts connections at an endpoint.

    A timeout counts as True, because the process may only be slow.
    """
    try:
        _connect_once(endpoint)
    except OSError as error:
        return isinstance(error, TimeoutError)
    return True


def are_near(endpoints: Iterable[str]) -> bool:
    """Return whether all hosts accept or refuse a connection within ``NEAR_SECONDS``.

    Their kernels answer also for a node that is paused or dead. An unknown name is an answer, too.
    """
    places = list(endpoints)
    answered = threading.Semaphore(0)

    def connect(endpoint: str) -> None:
        with contextlib.suppress(OSError):
            with contextlib.suppress(ConnectionRefusedError, socket.gaierror):
                _connect_once(endpoint)
            answered.release()

    for endpoint in places:  # Nothing waits for a thread whose DNS server does not answer.
        threading.Thread(target=connect, args=[endpoint], daemon=True).start()
    deadline = time.monotonic() + NEAR_SECONDS
    return all(answered.acquire(timeout=max(0, deadline - time.monotonic())) for _ in places)


def _connect_once(endpoint: str) -> None:
    socket.create_connection(split_address(endpoint), timeout=NEAR_SECONDS).close()


def _send(to: "zmq.Socket[bytes]", body: bytes) -> bool:
    try:
        to.send_multipart([PROBE, b"", body], zmq.NOBLOCK)
    except zmq.Again:
        return False
    return True


def _receive(from_socket: "zmq.Socket[bytes]", number: object) -> Reply | None:
    """Receive a message; return it if it answers this request, not an earlier request."""
    frames = from_socket.recv_multipart(zmq.NOBLOCK)
    try:
        reply = _decode(frames[-1])
    except msgspec.DecodeError:
        return None
    return reply if isinstance(reply, dict) and reply.get("id") == number else None
