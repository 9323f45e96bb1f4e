"""Receives the events that nodes publish over ZeroMQ."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec
import zmq

from raftcache.client.forks import RenewedAfterFork
from raftcache.client.requests.clock import now_s
from raftcache.common.formats.key_files import ClientKeys, encrypt, read_client_keys
from raftcache.common.network.monitors import open_monitor
from raftcache.common.system.tcp_keepalive import limit_silence
from raftcache.errors import KeyFileError

from .connection import MONITOR_EVENT
from .connector import Connector
from .zmq_context import ZmqContext

CHECK_SECONDS: Final = 1.0
"""How often to read the file with the key, and to connect again to nodes that refused it."""
SILENCE_SECONDS: Final = 6
"""After this time without a sign of the other host, a connection is lost."""
WAITING_MAX: Final = 100_000
"""How many events can wait to be read; further ones are lost."""
_DISCONNECTED: Final = zmq.Event.DISCONNECTED
_CHANGES: Final = zmq.Event.HANDSHAKE_SUCCEEDED | zmq.Event.HANDSHAKE_FAILED_AUTH | _DISCONNECTED

_decode = msgspec.msgpack.Decoder().decode


class EventSubscription(RenewedAfterFork):
    """Connections to the sockets on which nodes publish events.

    Args:
        topics: the topics to receive.
        key: the file with the key of this client; empty if the nodes require none.
    """

    def __init__(self, topics: Sequence[bytes], key: str = "") -> None:
        super().__init__()
        self._topics = topics
        self._key = key
        self._keys: ClientKeys | None = None
        self._endpoints: Sequence[str] = ()
        self._context: ZmqContext | None = None
        self._subscribers: list[_Subscriber] = []
        self._check_s = 0.0

    def _after_fork(self) -> None:
        self._context = None
        self._subscribers = []
        self._endpoints = ()

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection to any node."""
        self._notice_fork()
        return any(
            subscriber.state() == zmq.Event.HANDSHAKE_SUCCEEDED for subscriber in self._subscribers
        )

    def connect(self, endpoints: Sequence[str]) -> None:
        """Receive from these endpoints. Call this regularly, so that lost connections return.

        It connects again if the endpoints or the key have changed. libzmq does it by itself when a
        connection is lost, but not when a node has refused the key or its host has moved.
        """
        self._notice_fork()
        for subscriber in self._subscribers:
            subscriber.connector.advance()
        now = now_s()
        if endpoints == self._endpoints and now < self._check_s:
            return
        self._check_s = now + CHECK_SECONDS
        keys = self._read_keys()
        if self._context is None or keys != self._keys:
            self.close()
            self._context = ZmqContext()
        self._endpoints = endpoints
        self._keys = keys
        # While the key of the cluster is replaced there are two, and a node uses one of them.
        servers = [""] if keys is None else keys.cluster
        wanted = dict.fromkeys((endpoint, server) for endpoint in endpoints for server in servers)
        # Connections to nodes that stay are kept, because a new one would miss events.
        former = self._subscribers
        known = {
            subscriber.address: subscriber
            for subscriber in former
            if not subscriber.must_be_replaced()
        }
        self._subscribers = [
            known.get(address) or _Subscriber(self._context.started(), address, self._topics, keys)
            for address in wanted
        ]
        for subscriber in set(former).difference(self._subscribers):
            subscriber.close()

    def wait(self, timeout_ms: int) -> bool:
        """Wait for an event; return whether there is one."""
        self._notice_fork()
        poller = zmq.Poller()
        for subscriber in self._subscribers:
            poller.register(subscriber.socket, zmq.POLLIN)
            timeout_ms = min(timeout_ms, int(subscriber.connector.advance() or timeout_ms))
        return bool(poller.poll(timeout_ms))

    def receive(self, events_max: int) -> Iterator[dict[str, Any]]:
        """Yield the events that have arrived, up to ``events_max`` of each connection."""
        self._notice_fork()
        for subscriber in self._subscribers:
            for _ in range(events_max):
                try:
                    event = _decode(subscriber.socket.recv_multipart(zmq.NOBLOCK)[-1])
                except zmq.Again:
                    break
                except msgspec.DecodeError:
                    continue
                if isinstance(event, dict):
                    yield event

    def close(self) -> None:
        """Close all connections."""
        self._notice_fork()
        for subscriber in self._subscribers:
            subscriber.close()
        self._subscribers = []
        self._endpoints = ()
        if self._context is not None:
            self._context.end()
            self._context = None

    def _read_keys(self) -> ClientKeys | None:
        """Return the present keys; the former ones while the file is being replaced."""
        if not self._key:
            return None
        try:
            return read_client_keys(self._key)
        except KeyFileError:
            return self._keys


class _Subscriber:
    """The socket for one node.

    ``address``: its endpoint, and the public key of the cluster.
    ``keys``: None if the node requires none.
    """

    def __init__(
        self,
        context: "zmq.Context[zmq.Socket[bytes]]",
        address: tuple[str, str],
        topics: Sequence[bytes],
        keys: ClientKeys | None,
    ) -> None:
        self.address = address
        endpoint, server_key = address
        self._state = 0
        self.socket = socket = context.socket(zmq.SUB)
        socket.setsockopt(zmq.LINGER, 0)
        socket.setsockopt(zmq.RCVHWM, WAITING_MAX)
        socket.setsockopt(zmq.RECONNECT_IVL, 20)
        socket.setsockopt(zmq.RECONNECT_IVL_MAX, 200)
        socket.setsockopt(zmq.CONNECT_TIMEOUT, SILENCE_SECONDS * 1_000)
        limit_silence(socket, SILENCE_SECONDS)
        if keys is not None:
            encrypt(socket, keys, server_key)
        for topic in topics:
            socket.setsockopt(zmq.SUBSCRIBE, topic)
        self._monitor = open_monitor(context, socket, int(_CHANGES))
        self.connector = Connector(socket, endpoint)

    def state(self) -> int:
        """Return the last change of the connection; 0 if there was none."""
        with suppress(zmq.Again):
            while True:
                change, _ = MONITOR_EVENT.unpack(self._monitor.recv_multipart(zmq.NOBLOCK)[0])
                # A refused connection ends, too.
                if (self._state, change) != (zmq.Event.HANDSHAKE_FAILED_AUTH, _DISCONNECTED):
                    self._state = change
        return self._state

    def must_be_replaced(self) -> bool:
        """Return whether the node has refused the key, or can't be reached at its last address."""
        state = self.state()
        if state == zmq.Event.HANDSHAKE_SUCCEEDED:
            return False
        return state == zmq.Event.HANDSHAKE_FAILED_AUTH or self.connector.is_outdated()

    def close(self) -> None:
        """Close the socket and its monitor."""
        self.socket.disable_monitor()
        self._monitor.close(0)
        self.socket.close(0)
