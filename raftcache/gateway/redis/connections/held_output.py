"""Delays a subscription's confirmation, and all later output, until all gateways know of it.

The connection goes on executing commands meanwhile. Celery subscribes once for each task on one
connection, and would miss results if each subscription waited for the previous subscription.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

HELD_BYTES_MAX: Final = 256 * 1024
"""Above this size, the held output is written at once, so the limits for unread replies apply."""


class HeldOutput:
    """Output that a connection delays until all gateways know of its changed subscriptions.

    Each item of ``parts`` pairs a future with the bytes to write when that future is done.
    """

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self.parts: deque[tuple[asyncio.Future[None], bytearray]] = deque()
        self._write = write

    def hold_until(self, future: asyncio.Future[None]) -> None:
        """Hold all further output until this future is done."""
        if not self.parts or self.parts[-1][0] is not future:
            self.parts.append((future, bytearray()))
            future.add_done_callback(self._release_done)

    def add(self, data: bytes) -> None:
        """Append output to the last part."""
        self.parts[-1][1].extend(data)
        if sum(len(held) for _, held in self.parts) > HELD_BYTES_MAX:
            self.release_all()

    def release_all(self) -> None:
        """Write all output now."""
        while self.parts:
            self._write(bytes(self.parts.popleft()[1]))

    def _release_done(self, _future: object) -> None:
        while self.parts and self.parts[0][0].done():
            self._write(bytes(self.parts.popleft()[1]))
