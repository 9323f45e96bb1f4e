"""Yields to the event loop during long computations, so that other connections are served."""

import asyncio
import io
from collections.abc import AsyncIterator
from typing import Any, Final, TypeVar

from raftcache.gateway.redis.resp.replies import Encoded, encode_in_pieces

ITEMS_PER_TURN: Final = 500
ENCODED_BYTES_PER_TURN: Final = 128 * 1024

_T = TypeVar("_T")


async def in_turns(items: list[_T]) -> AsyncIterator[list[_T]]:
    """Yield consecutive slices of a list, and let other tasks run between the slices."""
    for start in range(0, len(items), ITEMS_PER_TURN):
        if start:
            await asyncio.sleep(0)
        yield items[start : start + ITEMS_PER_TURN]


async def encode_in_turns(reply: list[Any] | dict[Any, Any], protocol: int) -> Encoded:
    """Encode a reply that may have millions of elements, and let other tasks run meanwhile.

    The result is valid only for the RESP version ``protocol``.
    """
    output = io.BytesIO()
    turn_ends_at = ENCODED_BYTES_PER_TURN
    for piece in encode_in_pieces(reply, protocol):
        output.write(piece)
        if output.tell() > turn_ends_at:
            turn_ends_at = output.tell() + ENCODED_BYTES_PER_TURN
            await asyncio.sleep(0)
    data = output.getvalue()
    return Encoded(data, data)
