"""Keeps new connections away from libzmq, which needs much CPU time for each of them.

A second socket listens at the same address. The kernel gives it all new connections, and nothing
accepts them. When it is closed, the kernel closes them, and clients connect again. To a program
that connects, the port is always open, so no client and no peer takes the node for a dead one.

This needs Linux. On other systems, libzmq continues to get all connections.
"""

import ctypes
import socket as sockets
import struct
import sys
from contextlib import suppress
from typing import Final

from .tcp_info import tcp_info

CONNECTIONS_MAX: Final = 4_096
"""How many connections the kernel keeps. It does not answer further ones."""
_ATTACH_PROGRAM: Final = 51
"""``SO_ATTACH_REUSEPORT_CBPF``: a program chooses between the sockets of one address."""
_RETURN_SECOND: Final = struct.pack("=HBBI", 0x06, 0, 0, 1)
"""The instruction ``return 1``, which chooses the second of them."""
_PROGRAM: Final = struct.Struct("HP")
_WAITING: Final = struct.Struct("=24xI")
"""Where ``tcp_info`` of a listening socket has the number of its connections."""


class OverflowSocket:
    """Takes the new connections of a listening socket while it is open.

    Use it outside the event loop: to close a thousand connections takes the kernel many
    milliseconds, and even more on a busy host.

    Args:
        descriptor: The listening socket, which must stay open.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._socket: sockets.socket | None = None
        self.closed = 0
        """How many connections were closed."""

    def open(self) -> None:
        """Take all new connections. Previously taken connections are closed."""
        before, self._socket = self._socket, None
        if sys.platform == "linux":
            with suppress(OSError):  # no file descriptor is left, or the port is a privileged one
                self._socket = _listen_beside(self._descriptor)
        self._close(before)

    def close(self) -> None:
        """Close the taken connections, and leave new ones to the listening socket."""
        before, self._socket = self._socket, None
        self._close(before)

    def _close(self, overflow: sockets.socket | None) -> None:
        if overflow is not None:
            self.closed += tcp_info(overflow, _WAITING)[0]
            overflow.close()


def _listen_beside(descriptor: int) -> sockets.socket:
    """Return a socket that gets the new connections of this listening socket."""
    listening = sockets.socket(fileno=descriptor)
    overflow = sockets.socket(listening.family)
    try:
        listening.setsockopt(sockets.SOL_SOCKET, sockets.SO_REUSEPORT, 1)
        for option in (sockets.SO_REUSEPORT, sockets.SO_REUSEADDR):
            overflow.setsockopt(sockets.SOL_SOCKET, option, 1)
        if listening.family == sockets.AF_INET6:
            only = listening.getsockopt(sockets.IPPROTO_IPV6, sockets.IPV6_V6ONLY)
            overflow.setsockopt(sockets.IPPROTO_IPV6, sockets.IPV6_V6ONLY, only)
        overflow.bind(listening.getsockname())
        overflow.listen(CONNECTIONS_MAX)
        instructions = ctypes.create_string_buffer(_RETURN_SECOND)
        program = _PROGRAM.pack(1, ctypes.addressof(instructions))
        overflow.setsockopt(sockets.SOL_SOCKET, _ATTACH_PROGRAM, program)
    except OSError:
        overflow.close()
        raise
    finally:
        listening.detach()
    return overflow
