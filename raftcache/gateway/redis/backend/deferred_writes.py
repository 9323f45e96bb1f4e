"""Delays background writes briefly, so that they share the commit of a client's next write."""

import asyncio
from collections.abc import Callable

from .command_queue import Entry


class DeferredWrites(list[Entry]):
    """Background writes that wait to share a commit with a client's write.

    If no client writes in time, they are passed to ``enqueue``.
    """

    def __init__(self, enqueue: Callable[[Entry], None]) -> None:
        self._enqueue = enqueue
        self._timer: asyncio.TimerHandle | None = None

    def add(self, entry: Entry, seconds: float) -> None:
        """Defer a write. All deferred writes are sent when the oldest write's delay ends."""
        entry.is_deferred = True
        entry.deadline_ms = entry.context.deadline.expires_at * 1_000
        self.append(entry)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timeout)

    def take(self) -> list[Entry]:
        """Remove and return all writes."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        entries = list(self)
        self.clear()
        return entries

    def _on_timeout(self) -> None:
        for entry in self.take():
            self._enqueue(entry)
