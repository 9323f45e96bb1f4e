"""What clients need to open sockets, and to wait for them."""

import os
import select
import sys
from typing import Final

if sys.platform == "win32":
    from socket import socketpair  # It uses TCP on the loopback interface.
else:
    from _socket import socketpair  # gevent replaces that of `socket`

__all__ = ["DESCRIPTORS_PER_CONNECTION", "POLL_READABLE", "descriptor_limit", "socketpair"]

DESCRIPTORS_PER_CONNECTION: Final = 4 if sys.platform == "linux" else 7
"""A TCP socket, and for each of three ZeroMQ sockets an eventfd, or else a socket pair."""
POLL_READABLE: Final[int] = getattr(select, "POLLIN", 0)
"""The event for ``select.poll``. Windows has neither."""


def descriptor_limit() -> int | None:
    """Return how many file descriptors the process may have; None: sockets do not count."""
    if sys.platform == "win32":
        return None
    limit = os.sysconf("SC_OPEN_MAX")
    return limit if 0 <= limit < 2**31 else 2**31
