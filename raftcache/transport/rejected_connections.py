"""Keeps rejected connections open without using them.

Most programs connect again as soon as their connection is closed, which costs a node more than
everything else about them. So libzmq closes the connections of strangers, while the kernel keeps
them open for a while.
"""

import os
import socket as sockets
import time
from collections import deque
from contextlib import suppress
from typing import Final

from .connection_limit import borrow

KEPT_S: Final = 30.0
"""How long a connection is kept. Larger: strangers connect less often, and use more file
descriptors."""


class RejectedConnections:
    """Rejected connections, at most ``size``: the oldest are closed first."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._kept: deque[tuple[float, int]] = deque()

    def add(self, descriptor: int) -> None:
        """Keep a connection open after libzmq has closed it."""
        if len(self._kept) >= self._size:
            self._release_one()
        if self._size:
            with suppress(OSError):  # it has ended already, or no descriptor is left
                self._kept.append((time.monotonic() + KEPT_S, os.dup(descriptor)))

    def release(self) -> None:
        """Close the connections whose time is over."""
        while self._kept and self._kept[0][0] <= time.monotonic():
            self._release_one()

    def _release_one(self) -> None:
        if self._kept:
            os.close(self._kept.popleft()[1])


def stop_reading(descriptor: int) -> None:
    """Make libzmq close a connection, as if its other end had done so.

    The kernel keeps little of what still arrives.
    """
    with suppress(OSError), borrow(descriptor) as connection:
        connection.setsockopt(sockets.SOL_SOCKET, sockets.SO_RCVBUF, 1)
        connection.shutdown(sockets.SHUT_RD)
