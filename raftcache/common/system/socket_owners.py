"""Asks Linux which user owns the other end of a TCP connection on this host (sock_diag(7)).

The answer takes about 10 µs, whereas reading ``/proc/net/tcp`` takes milliseconds.
"""

import enum
import errno
import os
import socket
import struct
import sys
from typing import Final, Protocol

ROOT: Final = 0

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_ALL_STATES: Final = 0xFFFF_FFFF
_LOOPBACK_INTERFACE: Final = 1
_NO_COOKIE: Final = -1
_REQUEST: Final = struct.Struct("=IHH8xBB2xI36sIq")
"""``nlmsghdr`` and ``inet_diag_req_v2``."""
_ENDS: Final = struct.Struct("!HH16s16s")
"""The ports and the addresses in ``inet_diag_sockid``."""
_REPLY: Final = struct.Struct("=4xH10xxB62xII")
"""The type in ``nlmsghdr``, and the state, the user and the inode in ``inet_diag_msg``."""
_REPLY_BYTES_MAX: Final = 1_024
_CONNECTED_STATES: Final = (1, 4, 5)
"""ESTABLISHED, FIN_WAIT1 and FIN_WAIT2. A socket in another state only has the same port: if no
connection matches, the kernel describes a listening socket."""
_NO_FREE_PORT: Final = (errno.EADDRINUSE, errno.EADDRNOTAVAIL)
"""These errors say nothing about the system, so they must not turn the check off."""


class NoOwner(enum.Enum):
    """Why the owner of a connection is unknown."""

    CLOSED = "closed"
    """The other end was closed, and the kernel has forgotten its owner."""
    ELSEWHERE = "elsewhere"
    """The other end is no socket of this system."""
    FAILED = "failed"
    """The kernel has not answered."""


class Connected(Protocol):
    """A socket, or the wrapper that an asyncio transport has for it."""

    def getpeername(self) -> tuple[str, int]:
        """Return the address of the other end."""

    def getsockname(self) -> tuple[str, int]:
        """Return the address of this end."""


class SocketOwners:
    """Looks up the owners of connections. Only one thread may use it.

    It keeps its socket open, so that it also works when the process has no free descriptor.

    Raises:
        OSError: This system does not tell the owners.
    """

    def __init__(self) -> None:
        self._kernel = _connect_to_kernel()
        try:
            self._test_own_connection()
        except OSError as error:
            if error.errno not in _NO_FREE_PORT:
                self.close()
                raise

    def owner_of(self, connection: Connected) -> int | NoOwner:
        """Return the ID of the user who has created the other end of a connection."""
        try:
            request = _request_for(connection.getpeername(), connection.getsockname())
        except OSError:
            return NoOwner.CLOSED
        try:
            self._kernel.send(request)
            reply = self._kernel.recv(_REPLY_BYTES_MAX)
        except OSError:
            return NoOwner.FAILED
        try:
            connection.getpeername()
        except OSError:  # After a reset, the reply may describe a new socket with the same port.
            return NoOwner.CLOSED
        return _owner_in(reply)

    def close(self) -> None:
        """Release the socket."""
        self._kernel.close()

    def _test_own_connection(self) -> None:
        """Some systems that imitate Linux accept the question, but do not know the answer.

        The socket connects to itself, because another user could be the first at a listening one.
        """
        with socket.socket() as own:
            own.bind(("127.0.0.1", 0))
            own.connect(own.getsockname())
            if self.owner_of(own) != os.geteuid():
                raise OSError("the kernel does not name the owner of a socket")


def _connect_to_kernel() -> socket.socket:
    if sys.platform == "linux":
        # The kernel answers during `send`, so a reply that is not there yet will never come.
        kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        return socket.socket(socket.AF_NETLINK, kind, _NETLINK_SOCK_DIAG)
    raise OSError("only Linux names the owner of a socket")


def _request_for(theirs: tuple[str, int], ours: tuple[str, int]) -> bytes:
    family = socket.AF_INET6 if ":" in theirs[0] else socket.AF_INET
    addresses = (socket.inet_pton(family, end[0]) for end in (theirs, ours))
    return _REQUEST.pack(
        *(_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST),
        *(family, socket.IPPROTO_TCP, _ALL_STATES),
        *(_ENDS.pack(theirs[1], ours[1], *addresses), _LOOPBACK_INTERFACE, _NO_COOKIE),
    )


def _owner_in(reply: bytes) -> int | NoOwner:
    kind, state, user, inode = _REPLY.unpack_from(reply.ljust(_REPLY.size))  # Errors are shorter.
    if kind != _SOCK_DIAG_BY_FAMILY or state not in _CONNECTED_STATES:
        return NoOwner.ELSEWHERE
    # A socket that its process has closed has no inode, and sooner or later reads as root's.
    return NoOwner.CLOSED if user == ROOT and not inode else int(user)
