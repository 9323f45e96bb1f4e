"""Lets other connections have their turn during a long computation."""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, TypeVar

ITEMS_PER_TURN: Final = 500

_T = TypeVar("_T")


async def in_turns(items: list[_T]) -> AsyncIterator[list[_T]]:
    """Yield consecutive slices of a list, with a turn of the event loop between them."""
    for start in range(0, len(items), ITEMS_PER_TURN):
        if start:
            await asyncio.sleep(0)
        yield items[start : start + ITEMS_PER_TURN]
