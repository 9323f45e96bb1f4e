"""Reads Linux's ``tcp_info``, of which a kernel may know only the start, or nothing.

QEMU, which runs container images of another architecture, passes on only four bytes.
"""

import socket
import struct
import sys
from contextlib import suppress


def tcp_info(connection: socket.socket, layout: struct.Struct) -> tuple[int, ...]:
    """Return some fields of ``tcp_info``. They are all zero unless the kernel tells them all."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            raw = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, layout.size)
            return layout.unpack(raw)
    return layout.unpack(bytes(layout.size))
