"""One connection to one node: a DEALER that connects once and is closed when it breaks.

libzmq would reconnect by itself, and then send queued requests long after the caller was told that
their outcome is unknown. So automatic reconnection is off: each object is one TCP connection, and
its end is reported at once.

``IMMEDIATE`` shows whether a request was sent: before the handshake is complete, there is no queue
that accepts it.
"""

import contextlib
import math
import struct
from collections.abc import Callable
from typing import Any, Final

import zmq
from zmq.backend import zmq_poll

from raftcache.client.client_key import KEY_VARIABLE, ClientKey
from raftcache.client.forks import generation
from raftcache.client.requests.clock import now_ms
from raftcache.common.network.monitors import open_monitor
from raftcache.common.system.client_sockets import POLL_READABLE
from raftcache.common.system.tcp_keepalive import limit_silence
from raftcache.limits import CLIENT_HANDSHAKE_MS

from . import descriptors, wrong_ports
from .connector import Connector
from .threads import new_poll

_HANDSHAKE_FAILED: Final = (
    zmq.Event.HANDSHAKE_FAILED_NO_DETAIL
    | zmq.Event.HANDSHAKE_FAILED_PROTOCOL
    | zmq.Event.HANDSHAKE_FAILED_AUTH
)
_ENDED: Final = zmq.Event.CLOSED | zmq.Event.DISCONNECTED | _HANDSHAKE_FAILED
"""Events after which a socket without reconnection is of no use."""

MONITOR_EVENT: Final = struct.Struct("=HI")
"""The kind and the value of an event. pyzmq's own parser imports asyncio, which is slow."""
_NO_GREETING: Final = {int(zmq.Event.HANDSHAKE_FAILED_NO_DETAIL), int(zmq.Event.DISCONNECTED)}
"""How the connection to a wrong port ends if that stays silent, and if it responds."""
_NO_KEY: Final = (
    f"no handshake: the node may require a credential (key=FILE or {KEY_VARIABLE}), or this is"
    " not its port for clients"
)

_CONNECT_MS = 5_000
"""Without this limit, the system tries for two minutes to reach a host, with ever longer pauses. If
the host returns meanwhile, a new connection is faster."""
_HANDSHAKE_MS = _CONNECT_MS + CLIENT_HANDSHAKE_MS
"""Longer than the node's limit, because a proxy accepts a connection before it reaches the node."""
_READY_MS = 25_000
"""Enough to look up a host name, to connect and for the handshake."""
_EXAMINE_MS = 1_000
"""If a connection is not ready after this time, its port may be of a service that stays silent."""

_EVENTS = int(zmq.EVENTS)
_POLLIN = int(zmq.POLLIN)
_POLLOUT = int(zmq.POLLOUT)
_NOBLOCK = int(zmq.NOBLOCK)
_NOBLOCK_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
"""Integers, because operations on pyzmq's enumerations are slow."""
_NOT_READY: Final = (zmq.Again, ImportError)
"""pyzmq imports ``Again`` whenever it raises it, which fails while the interpreter shuts down."""


class Connection:
    """A DEALER to ``endpoint``, and a monitor that reports its end.

    ``cancel_fd`` is a file descriptor that ends every wait when it becomes readable. With ``key``,
    the connection is encrypted.
    """

    _generation: int | None = None
    """Of the process that has opened the sockets. None: there are none."""
    used_ms = 0.0
    """When a blocking transport has last put it among its idle connections."""
    is_named = False
    """Whether the node was told who uses this connection."""
    cluster_id: str | None = None
    """The id that the node has reported. None: it was not asked, or has not answered."""

    def __init__(
        self,
        context: "zmq.Context[zmq.Socket[bytes]]",
        endpoint: str,
        cancel_fd: int | None = None,
        key: ClientKey | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.has_answered = False
        """Whether a reply has arrived over this connection."""
        self._key = key
        self._cancel_fd = cancel_fd
        self._connect_by_ms = now_ms() + _CONNECT_MS
        self._opened_ms = now_ms()
        self._was_ready = False
        self._had_few_descriptors = not descriptors.are_free(descriptors.FEW)
        if self._had_few_descriptors:
            descriptors.require(descriptors.FOR_CONNECTION)
        self._dealer = context.socket(zmq.DEALER)
        self._monitor: zmq.Socket[bytes] | None = None
        self._generation = generation()
        backend: Any = super(zmq.Socket, self._dealer)  # without pyzmq's checks of arguments
        self._send: Callable[[bytes, int], None] = backend.send
        self._recv: Callable[[int], bytes] = backend.recv
        self._signals: Any = None
        """Waits for :attr:`descriptors`."""
        try:
            self._dealer.setsockopt(zmq.LINGER, 0)
            self._dealer.setsockopt(zmq.IMMEDIATE, 1)
            self._dealer.setsockopt(zmq.RECONNECT_IVL, -1)
            self._dealer.setsockopt(zmq.HANDSHAKE_IVL, _HANDSHAKE_MS)
            self._dealer.setsockopt(zmq.CONNECT_TIMEOUT, _CONNECT_MS)
            # Without a domain, libzmq takes any response for a greeting of its oldest protocol.
            self._dealer.setsockopt(zmq.ZAP_DOMAIN, b"raftcache")
            limit_silence(self._dealer)
            self._cluster_key = "" if key is None else key.encrypt(self._dealer, endpoint)
            self._monitor = open_monitor(context, self._dealer, int(_ENDED))
            self._connector = Connector(self._dealer, endpoint)
        except BaseException:
            self.close()
            raise
        self._poller = zmq.Poller()
        self.listen_with(self._poller)
        self._only_dealer = [(self._dealer, _POLLIN)]

    def resolve(self) -> float | None:
        """Connect when the host's address is known. Until then, return when to call this again.

        The result is in milliseconds. No poller reports the end of the lookup.
        """
        if self._connector.address is None:
            self._connect_by_ms = now_ms() + _CONNECT_MS
        return self._connector.advance()

    def send(self, request: bytes, wait_ms: float) -> bool:
        """Send a request when the connection is ready; return False after ``wait_ms``."""
        if self.try_send(request):
            return True
        self._poller.modify(self._dealer, zmq.POLLOUT)
        try:
            self.wait(wait_ms)
        finally:
            self._poller.modify(self._dealer, zmq.POLLIN)
        return self.try_send(request)

    def try_send(self, request: bytes) -> bool:
        """Send a request if the connection is ready now."""
        try:
            self._send(b"", _NOBLOCK_MORE)
            self._send(request, _NOBLOCK)
        except _NOT_READY:
            return False
        self._was_ready = True
        return True

    def wait(self, wait_ms: float) -> bool:
        """Wait for a frame or the end of the connection; return False after ``wait_ms``."""
        while (pause_ms := self.resolve()) is not None and pause_ms < wait_ms:
            if self._poller.poll(math.ceil(pause_ms)):
                return True
            wait_ms = max(0, wait_ms - math.ceil(pause_ms))
        return self._connector.is_not_found or bool(self._poller.poll(math.ceil(wait_ms)))

    def await_frame(self, until_ms: float) -> bytes | None:
        """Wait for a message and return its body, or None if time is up or the connection ends.

        Compared with :meth:`wait`, this needs fewer system calls. It also keeps its deadline when
        signals arrive, each of which would prolong a wait in pyzmq.
        """
        if zmq_poll(self._only_dealer, 0):  # faster than the option EVENTS
            return self.receive()
        if self._signals is None:
            assert new_poll is not None, "otherwise no caller waits itself"
            signals = new_poll()
            for descriptor in self.descriptors:
                signals.register(descriptor, POLL_READABLE)
            self._signals = signals
        while (left_ms := until_ms - now_ms()) > 0 and self._signals.poll(left_ms):
            if self._generation != generation():  # a signal handler has forked
                break
            frame = self.receive()
            if frame is not None or self.has_ended():
                return frame
        return None

    def listen_with(self, poller: zmq.Poller, event: int = zmq.POLLIN) -> None:
        """Register everything that :meth:`wait` waits for with a poller for several connections.

        With POLLOUT, it waits until a request can be sent, and not for a frame.
        """
        if self._monitor is not None:
            poller.register(self._monitor, zmq.POLLIN)
        poller.register(self._dealer, event)
        if self._cancel_fd is not None:
            poller.register(self._cancel_fd, zmq.POLLIN)

    def receive(self) -> bytes | None:
        """Return the body of the next message, or None if there is none.

        For speed, this assumes that a message consists of a delimiter and a body, without checking
        where it ends. So the frames of a malformed message are returned one by one, and the caller
        rejects them when it decodes them.
        """
        try:
            delimiter = self._recv(_NOBLOCK)
        except _NOT_READY:
            return None
        try:
            return delimiter or self._recv(_NOBLOCK)
        except _NOT_READY:
            return b""

    def has_ended(self) -> bool:
        """Return whether the connection has ended. Earlier frames may still be unread."""
        if self._monitor is None or self._connector.is_not_found:
            return True
        return bool(int(self._monitor.getsockopt(_EVENTS)) & _POLLIN)

    def is_overdue(self) -> bool:
        """Return whether a new connection is needed, for example because the host has moved.

        Call this when the connection is not ready in time.
        """
        if self._was_ready:
            return False
        if self._had_few_descriptors or not descriptors.are_free(1):
            return True  # libzmq may have found none for the TCP socket, and never tries again
        return now_ms() > self._opened_ms + _READY_MS or self._connector.is_outdated()

    def delay(self) -> str:
        """Return why the connection is not ready yet."""
        if not descriptors.are_free(descriptors.FOR_CONNECTION):
            return descriptors.SHORTAGE
        if self._connector.address is None:
            return "the host name was not found in time"
        if not self._was_ready and now_ms() > self._opened_ms + _EXAMINE_MS:
            wrong_ports.examine(self._connector.address)
        return wrong_ports.explanation(self._connector.address) or "no connection in time"

    def failure(self) -> str:
        """Return why the connection has ended before a request could be sent. Call this once."""
        assert self._monitor is not None, "a connection that was open has a monitor"
        if self._connector.is_not_found:
            return "the host name was not found"
        kind, value = MONITOR_EVENT.unpack(self._monitor.recv_multipart(zmq.NOBLOCK)[0])
        if kind in _NO_GREETING and not self._was_ready and self._connector.address is not None:
            wrong_ports.examine(self._connector.address)
        return wrong_ports.explanation(self._connector.address) or self._reason(kind, value)

    def _reason(self, kind: int, value: int) -> str:
        if not kind & _HANDSHAKE_FAILED:
            return "refused" if now_ms() < self._connect_by_ms else "no connection in time"
        if self._key is None:
            return _NO_KEY
        if kind == zmq.Event.HANDSHAKE_FAILED_AUTH:
            path = self._key.path
            return (
                f"the node does not accept the credential in {path}: it is new or was revoked,"
                " or this is the port for peers"
            )
        if value == zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH:
            return "the node has no credentials: connect without a credential"
        self._key.on_failure(self.endpoint, self._cluster_key)
        return (
            f"no handshake: the cluster may have another key than {self._key.path} names,"
            " or this is not a port for clients"
        )

    @property
    def descriptors(self) -> tuple[int, int]:
        """The file descriptors that become readable when there may be a frame, or the end.

        They signal only changes, and any use of the socket may consume the signal. So call
        :meth:`has_work` or :meth:`has_ended` after each use before waiting again.
        """
        assert self._monitor is not None, "a connection that is open has a monitor"
        return int(self._dealer.getsockopt(zmq.FD)), int(self._monitor.getsockopt(zmq.FD))

    def has_work(self, *, sending: bool) -> bool:
        """Return whether there is a frame or, with ``sending``, whether a request can be sent."""
        wanted = [(self._dealer, _POLLIN | _POLLOUT)] if sending else self._only_dealer
        return bool(zmq_poll(wanted, 0))  # faster than the option EVENTS

    @property
    def is_closed(self) -> bool:
        """Whether the sockets were closed."""
        return bool(self._dealer.closed)

    def close(self) -> None:
        """Close both sockets. Unsent data is dropped. A child process leaves them to its parent."""
        if self._generation != generation() or self.is_closed:
            return
        with contextlib.suppress(zmq.ZMQError):  # another thread is closing the client
            self._dealer.disable_monitor()
        if self._monitor is not None:
            self._monitor.close(0)
        self._dealer.close(0)

    def __del__(self) -> None:
        """Close a connection that was lost because of an exception from a signal handler."""
        if self._generation is not None and not self._dealer.closed:
            self.close()
