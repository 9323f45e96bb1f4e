"""Detects dead TCP peers: hosts that have disappeared without closing their connections.

Idle connections use TCP keepalive. The peer's kernel answers the probes, so a paused program keeps
its idle connections.

Connections to a node also set ``TCP_USER_TIMEOUT``, which applies while data is outstanding. But
that option also closes the connection of a live peer whose receive window stays full. A busy client
would lose its replies, so servers do not set the option on client connections. They call
:func:`is_lost` periodically instead.

ZeroMQ's heartbeats are not an alternative. They are not sent while the send buffer is full, and
libzmq aborts the process if a heartbeat is due on a broken connection with a full receive queue.
"""

import socket
import struct
import sys
from contextlib import suppress
from typing import Final

import zmq

from .tcp_info import tcp_info

SILENCE_SECONDS: Final = 30
"""A peer is considered dead if it acknowledges neither data nor probes for this long."""
KERNEL_BACKOFF_SECONDS: Final = 120
"""Linux's default maximum interval between retransmissions or zero-window probes."""

_KEEPALIVE_PROBES: Final = 4
_UNANSWERED_MIN: Final = 3
"""Two unanswered packets prove nothing: the first may be lost, and the second still in flight."""
_TCP_RTO_MAX_MS: Final = 44
_TCP_INFO: Final = struct.Struct("=2xBB52xI")
"""``tcpi_retransmits``, ``tcpi_probes`` and ``tcpi_last_ack_recv`` of Linux's ``tcp_info``."""


def limit_silence(zmq_socket: "zmq.Socket[bytes]", seconds: int | None = None) -> None:
    """Set the dead-peer timeout for all future connections of a ZeroMQ socket."""
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE, 1)
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_CNT, _KEEPALIVE_PROBES)
    # Windows gives up after a few retransmissions anyway. Wine refuses the option, and libzmq then
    # aborts the process.
    if sys.platform != "win32":
        zmq_socket.setsockopt(zmq.TCP_MAXRT, (seconds or SILENCE_SECONDS) * 1_000)


def keep_busy_clients(zmq_socket: "zmq.Socket[bytes]") -> None:
    """Keep clients connected even if they stop reading. Detect dead peers with :func:`is_lost`."""
    zmq_socket.setsockopt(zmq.TCP_MAXRT, 0)


def probe_accepted(listener: socket.socket) -> None:
    """Enable keepalive on a listener's connections. Detect dead peers with :func:`is_lost`."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if sys.platform == "linux":  # On macOS, connections do not inherit the idle time.
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, probe_seconds())
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, probe_seconds())
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _KEEPALIVE_PROBES)
    limit_backoff(listener, probe_seconds())


def limit_backoff(tcp_socket: socket.socket, seconds: int) -> None:
    """Limit the interval between zero-window probes. This has no effect before Linux 6.15."""
    if sys.platform == "linux":
        with suppress(OSError):
            tcp_socket.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, seconds * 1_000)


def is_lost(connection: socket.socket) -> bool:
    """Return whether the other host has stopped acknowledging data and probes.

    Only Linux tells that. Other kernels give up after their own timeouts.
    """
    retransmissions, probes, silent_ms = tcp_info(connection, _TCP_INFO)
    unanswered = max(retransmissions, probes)
    return unanswered >= _UNANSWERED_MIN and silent_ms >= SILENCE_SECONDS * 1_000


def reset_on_close(connection: socket.socket) -> None:
    """Make the kernel discard unsent data when the connection is closed, instead of sending it."""
    with suppress(OSError):  # It is closed already.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def probe_seconds(silence_seconds: int | None = None) -> int:
    """Return the time between two probes, and between two checks of a connection."""
    return max(1, (silence_seconds or SILENCE_SECONDS) // (_KEEPALIVE_PROBES + 1))
