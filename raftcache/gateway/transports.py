"""Follows the output of a client's connection through the buffers of TLS, asyncio and the kernel.

A busy client may leave its output unread for any time. Once a connection is closed, both TLS and
the kernel soon give up on that output. So a server first waits until the output is sent.
"""

import asyncio
from collections import deque
from typing import Final

from raftcache.common.system.tcp_state import has_ended, unsent_in_kernel

SENT_CHECK_SECONDS: Final = 0.1
JOINED_BYTES_MAX: Final = 128 * 1024


def join_small_writes(transport: asyncio.Transport) -> None:
    """Keep the unsent output in few pieces. Call this after each write.

    Python 3.12 to 3.14 buffer each write as a piece, and add up all pieces at every further write.
    Only a piece that is not much larger than the next is joined, so that bytes are seldom copied.
    """
    pieces = getattr(transport, "_buffer", None)
    while pieces and type(pieces) is deque and len(pieces) > 1:
        if len(pieces[-2]) > min(2 * len(pieces[-1]), JOINED_BYTES_MAX - len(pieces[-1])):
            return
        pieces[-1] = b"".join((pieces[-2], pieces.pop()))


def buffered_output_bytes(transport: asyncio.Transport) -> int:
    """Return how much output is in the memory of this process."""
    below_tls = transport.get_extra_info("tcp_transport")
    encrypted: int = 0 if below_tls is None else below_tls.get_write_buffer_size()
    return transport.get_write_buffer_size() + encrypted


def unsent_bytes(transport: asyncio.Transport) -> int | None:
    """Return how many bytes have not left this host, or None if the connection is closing."""
    if transport.is_closing():  # After an error, its buffer is empty too.
        return None
    if (below_tls := transport.get_extra_info("tcp_transport")) and below_tls.is_closing():
        return None
    return buffered_output_bytes(transport) + unsent_in_kernel(transport.get_extra_info("socket"))


def is_sending(transport: asyncio.Transport) -> bool:
    """Return whether there is unsent output that the client may still receive."""
    if not unsent_bytes(transport):
        return False
    # asyncio does not notice a reset while it neither reads nor writes.
    return not has_ended(transport.get_extra_info("socket"))
