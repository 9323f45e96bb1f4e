"""Asks the kernel about a TCP connection: its state, and what it has sent and received."""

import errno
import fcntl
import select
import socket
import struct
import sys
import termios
from asyncio.trsock import TransportSocket
from contextlib import suppress
from typing import Final, NamedTuple

from .tcp_info import tcp_info

_SIOCOUTQNSD: Final = 0x894B
"""Asks Linux how many bytes of a socket it has not sent yet."""
_LINUX_STATE: Final = struct.Struct("=B")
_LINUX_CLOSED: Final = 7
"""The state in ``tcp_info`` of a connection that has ended."""
_LINUX_BYTE_COUNTS: Final = struct.Struct("=128xQ64xQQ")
"""Where ``tcp_info`` has the numbers of received, sent and retransmitted bytes."""
_LINUX_ROUND_TRIP: Final = struct.Struct("=68xI")
"""Where ``tcp_info`` has the smoothed round-trip time, in microseconds."""

_TCP_CONNECTION_INFO: Final = 0x106
_MACOS_INFO: Final = struct.Struct("=B23xIII8xI16xQQ8xQ")
"""Where ``tcp_connection_info`` (netinet/tcp.h) has the fields of :class:`_MacosInfo`."""
_MACOS_CLOSED: Final = 0
_MACOS_ESTABLISHED: Final = 4

_CLOSED_BY_PEER: Final = getattr(select, "POLLRDHUP", 0) | select.POLLHUP | select.POLLERR
"""macOS has no ``POLLRDHUP``, and reports ``POLLHUP`` in its place."""


class _MacosInfo(NamedTuple):
    state: int
    congestion_window: int = 0
    send_window: int = 0
    buffered: int = 0
    """The bytes that are unsent or unacknowledged."""
    round_trip_ms: int = 0
    sent: int = 0
    retransmitted: int = 0
    received: int = 0


def unsent_in_kernel(connection: socket.socket) -> int:
    """Return how many bytes of a connection the kernel has not sent; zero if it does not tell."""
    if sys.platform == "linux":
        # QEMU knows only the second count, in which bytes stay until they are acknowledged.
        for count in (_SIOCOUTQNSD, termios.TIOCOUTQ):
            with suppress(OSError):
                return int.from_bytes(fcntl.ioctl(connection, count, bytes(4)), sys.byteorder)
        return 0
    info = _macos_info(connection)
    if info.state == _MACOS_CLOSED:  # The buffer is gone, so nothing is known to have been sent.
        return sys.maxsize
    return max(0, info.buffered - min(info.congestion_window, info.send_window))


def unread_in_kernel(connection: object) -> int:
    """Return how much input of an asyncio socket is unread; zero if no kernel tells that."""
    if isinstance(connection, TransportSocket):
        with suppress(OSError, ValueError):  # It may be closed.
            count = fcntl.ioctl(connection, termios.FIONREAD, bytes(4))
            return int.from_bytes(count, sys.byteorder)
    return 0


def has_ended(connection: socket.socket) -> bool:
    """Return whether the kernel has ended a connection, as after a reset."""
    if sys.platform == "linux":
        return tcp_info(connection, _LINUX_STATE)[0] == _LINUX_CLOSED
    return _macos_info(connection).state == _MACOS_CLOSED


def peer_has_closed(descriptor: int) -> bool:
    """Return whether the peer has closed its side, even if there is unread input."""
    poll = select.poll()
    poll.register(descriptor, _CLOSED_BY_PEER)
    return bool(poll.poll(0))


def transferred_bytes(connection: socket.socket) -> tuple[int, int]:
    """Return how many bytes a connection has received and sent; zeros where that is unknown."""
    if sys.platform == "linux":
        received, sent, retransmitted = tcp_info(connection, _LINUX_BYTE_COUNTS)
        return received, sent - retransmitted
    info = _macos_info(connection)
    return info.received, info.sent - info.retransmitted


def round_trip_ms(connection: socket.socket) -> int:
    """Return the round-trip time that the kernel has measured; zero where that is unknown."""
    if sys.platform == "linux":
        return tcp_info(connection, _LINUX_ROUND_TRIP)[0] // 1_000
    return _macos_info(connection).round_trip_ms


def _macos_info(connection: socket.socket) -> _MacosInfo:
    try:
        raw = connection.getsockopt(socket.IPPROTO_TCP, _TCP_CONNECTION_INFO, _MACOS_INFO.size)
    except OSError as error:
        is_unsupported = error.errno in {errno.ENOPROTOOPT, errno.EOPNOTSUPP}
        return _MacosInfo(_MACOS_ESTABLISHED if is_unsupported else _MACOS_CLOSED)
    if len(raw) < _MACOS_INFO.size:
        return _MacosInfo(_MACOS_ESTABLISHED)
    return _MacosInfo(*_MACOS_INFO.unpack(raw))
