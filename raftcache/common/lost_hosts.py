"""Ends a TCP connection whose other host has vanished.

Keepalive probes cover an idle connection. The other host's kernel answers them, so a program that
is paused keeps its idle connections.

For a connection to a node, ``TCP_USER_TIMEOUT`` covers unsent data. That option also ends a
connection whose receive window stays full, although the other host answers. A busy client would
lose its replies, so servers do not set it for clients. They call :func:`is_lost` regularly instead.

The heartbeats of ZeroMQ can't do this. None is sent while the send buffer is full, and libzmq
aborts the process if one is due on a broken connection whose receive queue is full.
"""

import socket
import struct
from contextlib import suppress
from typing import Final

import zmq

SILENCE_SECONDS: Final = 30
"""For how long the other host may acknowledge neither data nor probes."""
KERNEL_BACKOFF_SECONDS: Final = 120
"""Linux's default for the longest pause between retransmissions, or probes of a full window."""

_KEEPALIVE_PROBES: Final = 4
_UNANSWERED_MIN: Final = 3
"""Fewer unanswered packets prove nothing: one may be lost, and the last may be under way."""
_TCP_RTO_MAX_MS: Final = 44
_TCP_INFO: Final = struct.Struct("=2xBB52xI")
"""``tcpi_retransmits``, ``tcpi_probes`` and ``tcpi_last_ack_recv`` of Linux's ``tcp_info``."""


def limit_silence(zmq_socket: "zmq.Socket[bytes]", seconds: int | None = None) -> None:
    """Set the limit for all connections that a ZeroMQ socket makes or accepts from now on."""
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE, 1)
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_CNT, _KEEPALIVE_PROBES)
    zmq_socket.setsockopt(zmq.TCP_MAXRT, (seconds or SILENCE_SECONDS) * 1_000)


def keep_busy_clients(zmq_socket: "zmq.Socket[bytes]") -> None:
    """Let the clients of a ZeroMQ socket leave data unread. Check them with :func:`is_lost`."""
    zmq_socket.setsockopt(zmq.TCP_MAXRT, 0)


def probe_accepted(listener: socket.socket) -> None:
    """Probe all connections that a listening socket accepts. Check them with :func:`is_lost`."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, probe_seconds())
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, probe_seconds())
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _KEEPALIVE_PROBES)
    limit_backoff(listener, probe_seconds())


def limit_backoff(tcp_socket: socket.socket, seconds: int) -> None:
    """Limit the pause between the probes of a full window. Linux before 6.15 keeps its default."""
    with suppress(OSError):
        tcp_socket.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, seconds * 1_000)


def is_lost(connection: socket.socket) -> bool:
    """Return whether the other host has stopped acknowledging data and probes."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError:  # It is closed, or does not use TCP.
        return False
    retransmissions, probes, silent_ms = _TCP_INFO.unpack(info)
    unanswered: int = max(retransmissions, probes)
    return unanswered >= _UNANSWERED_MIN and silent_ms >= SILENCE_SECONDS * 1_000


def reset_on_close(connection: socket.socket) -> None:
    """Make the kernel discard unsent data when the connection is closed, instead of sending it."""
    with suppress(OSError):  # It is closed already.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def probe_seconds(silence_seconds: int | None = None) -> int:
    """Return the time between two probes, and between two checks of a connection."""
    return max(1, (silence_seconds or SILENCE_SECONDS) // (_KEEPALIVE_PROBES + 1))
