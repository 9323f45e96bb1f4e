"""Knows whose connections are open, and limits unauthenticated connections.

libzmq reports a new connection by its file descriptor, but neither the end of its handshake nor its
key. The first message of a connection has both its descriptor and its key. Until then it counts as
unauthenticated, and is checked every :data:`CHECK_S` with the kernel's counts of its bytes:

- If libzmq has sent more than its greeting, it has accepted the HELLO, the first command of
  CurveZMQ. That requires the public key of the cluster, so the connection counts as a client's.
- If nothing has arrived, the connection is rejected. A client sends its first bytes at once.
- Otherwise it may be a client on a slow link, whose HELLO takes two round trips. It is rejected at
  the last check before libzmq's limit for the handshake.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from random import SystemRandom
from threading import Event, Thread
from typing import Final, NamedTuple

import zmq

from raftcache.common.system.overflow_socket import OverflowSocket
from raftcache.common.system.tcp_state import transferred_bytes

from .connection_limit import ConnectionLimit, borrow, shut_down
from .rejected_connections import RejectedConnections, stop_reading
from .socket_options import Socket

UNAUTHENTICATED_MAX: Final = 1_000
"""How many connections may be unauthenticated at a time. Smaller: while many strangers connect, a
client with a slow connection is closed during its handshake."""
GREETING_BYTES: Final = 64
"""The size of the greeting of ZeroMQ, which comes before the HELLO."""
CHECK_S: Final = 1.5
"""The time between the checks of an unauthenticated connection."""
SILENT_S: Final = 0.5
"""After a credential was revoked, a connection without a message may belong to it. It has this long
to send one with a trusted key."""
OPEN_S: Final = 0.1
"""Smaller: clients need more attempts. Larger: existing clients get less CPU time."""
CLOSED_S: Final = 0.4
"""Smaller: existing clients get less CPU time. Larger: new clients wait longer."""
REJECTED_MAX: Final = 100
"""How many connections may be rejected in both together before the rate is limited."""


class _Handshake(NamedTuple):
    """When an unauthenticated connection is checked next, and when libzmq would close it."""

    check_at: float
    deadline: float


class AuthenticatedConnections(ConnectionLimit):
    """Limits the connections of a listening socket that requires credentials.

    ``connections_max`` is the limit for authenticated connections.
    """

    def __init__(
        self, socket: Socket, connections_max: int, rejected_connections: RejectedConnections
    ) -> None:
        super().__init__(socket, connections_max)
        self._rejected_connections = rejected_connections
        self._rate: ConnectionRate | None = None
        self._keys: dict[int, str] = {}
        """The key of each connection that has sent a message."""
        self._handshake_s = int(socket.getsockopt(zmq.HANDSHAKE_IVL)) / 1_000
        self._unauthenticated: dict[int, _Handshake] = {}
        """The unauthenticated connections, in the order of their next checks."""
        self._silent: set[int] = set()
        """What :meth:`disconnect` may have to close."""
        self._silent_until = 0.0
        self._is_trusted: Callable[[str], bool] = lambda _: True

    @property
    def count(self) -> int:
        """The number of authenticated connections, as of the last :meth:`update`."""
        return len(self.open) - len(self._unauthenticated)

    def identify(self, descriptor: int, key: str) -> None:
        """Record the key of a connection that has sent a message."""
        if self._keys.get(descriptor) != key:
            self.update()  # an earlier connection with this descriptor may have ended
            if descriptor in self.open:
                self._keys[descriptor] = key
                self._admit(descriptor)
                if not self._is_trusted(key):  # `disconnect` may have known it by another key
                    self._silent.add(descriptor)

    def enforce(self) -> None:
        """Close what exceeds the limits: the oldest unauthenticated connections, the newest others.

        Clients soon know the cluster's key, which strangers don't, so the oldest unauthenticated
        connections belong to strangers.
        """
        self.update()
        self._rejected_connections.release()
        now = time.monotonic()
        self._check_unauthenticated(now)
        if self._silent and now >= self._silent_until:
            for descriptor in self._silent:
                if descriptor not in self._keys or not self._is_trusted(self._keys[descriptor]):
                    shut_down(descriptor)
            self._silent.clear()
        super().enforce()
        if self._rate is not None:
            self.cut += self._rate.update(now, self.cut)

    def disconnect(self, is_trusted: Callable[[str], bool]) -> None:
        """Close the connections of keys that are not trusted any more."""
        self.update()
        for descriptor, key in self._keys.items():
            if not is_trusted(key):
                shut_down(descriptor)
        self._silent = self.open - self._keys.keys()
        self._silent_until = time.monotonic() + SILENT_S
        self._is_trusted = is_trusted

    def _check_unauthenticated(self, now: float) -> None:
        """Check the connections that are due, and further ones while there are too many."""
        while self._unauthenticated:
            descriptor, handshake = next(iter(self._unauthenticated.items()))
            has_room = len(self._unauthenticated) <= UNAUTHENTICATED_MAX
            if handshake.check_at > now and has_room:
                return
            received, sent = byte_counts(descriptor)
            if sent > GREETING_BYTES:
                self._admit(descriptor)
                continue
            self.update()  # libzmq may have given this descriptor to another connection
            if self._unauthenticated.get(descriptor) is not handshake:
                continue
            if received and has_room and now + CHECK_S < handshake.deadline:
                del self._unauthenticated[descriptor]
                self._unauthenticated[descriptor] = _Handshake(now + CHECK_S, handshake.deadline)
            else:
                self._reject(descriptor)

    def _reject(self, descriptor: int) -> None:
        del self._unauthenticated[descriptor]
        self.open.discard(descriptor)
        self.cut += 1
        self._rejected_connections.add(descriptor)
        stop_reading(descriptor)

    def _admit(self, descriptor: int) -> None:
        if self._unauthenticated.pop(descriptor, None) is not None:
            self._newest.append(descriptor)

    def close(self) -> None:
        """Stop monitoring. The monitored socket must still be open."""
        if self._rate is not None:
            self._rate.close()
        super().close()

    def _on_listening(self, descriptor: int) -> None:
        self._rate = ConnectionRate(OverflowSocket(descriptor))

    def _on_accepted(self, descriptor: int) -> None:
        self.open.add(descriptor)
        now = time.monotonic()
        self._unauthenticated[descriptor] = _Handshake(now + CHECK_S, now + self._handshake_s)

    def _on_ended(self, descriptor: int) -> None:
        self._keys.pop(descriptor, None)
        if self._unauthenticated.pop(descriptor, None) is not None:
            self.cut += 1  # libzmq has closed it, or the stranger has given up
        self._silent.discard(descriptor)
        super()._on_ended(descriptor)


def byte_counts(descriptor: int) -> tuple[int, int]:
    """Return how many bytes a connection has received and sent; zeros where that is unknown."""
    with suppress(OSError), borrow(descriptor) as connection:
        return transferred_bytes(connection)
    return 0, 0


class ConnectionRate:
    """Limits how many connections per second libzmq gets while many do not authenticate.

    It gets all new connections for a moment (:data:`OPEN_S`), and then none for a longer one
    (:data:`CLOSED_S`). At its end, all that have connected meanwhile are disconnected, so clients
    that try again at once come first. The thread for this runs only while it is necessary.
    """

    def __init__(self, overflow: OverflowSocket) -> None:
        self._overflow = overflow
        self._closed = self._rejected = 0
        """The connections that the overflow socket has closed, and the rejected connections."""
        self._due = 0.0
        self._is_exceeded = False
        self._thread: Thread | None = None
        self._is_stopping = Event()

    def update(self, now: float, cut: int) -> int:
        """Decide whether to limit the rate. Call this at each tick.

        ``now``: the time in seconds. ``cut``: how many connections were closed so far, for this
        reason or because they did not authenticate.

        Returns:
            How many more connections were closed for this reason.
        """
        if now >= self._due:
            self._due = now + OPEN_S + CLOSED_S
            before, self._rejected = self._rejected, cut - self._closed
            self._is_exceeded = self._rejected - before >= REJECTED_MAX
            if self._is_exceeded and (self._thread is None or not self._thread.is_alive()):
                self._thread = Thread(target=self._limit, name="connections", daemon=True)
                self._thread.start()
        before, self._closed = self._closed, self._overflow.closed
        return self._closed - before

    def close(self) -> None:
        """Stop limiting the rate. The listening socket must still be open."""
        self._is_stopping.set()
        if self._thread is not None:
            self._thread.join()

    def _limit(self) -> None:
        random = SystemRandom()
        while self._is_exceeded and not self._is_stopping.is_set():
            # Programs that always wait equally long before they connect again would always come at
            # the wrong time. So they are also disconnected at a random time.
            first = random.uniform(0, CLOSED_S)
            for seconds in (first, CLOSED_S - first):
                self._overflow.open()
                self._is_stopping.wait(seconds)
            self._overflow.close()
            self._is_stopping.wait(OPEN_S)
