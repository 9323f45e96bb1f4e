"""Delays background writes briefly, so that they share the commit of a client's next write."""

import asyncio
from collections.abc import Callable

from .command_queue import Entry


class DeferredWrites(list[Entry]):
    """The writes that wait for another write. If none comes in time, ``enqueue`` gets them."""

    def __init__(self, enqueue: Callable[[Entry], None]) -> None:
        self._enqueue = enqueue
        self._timer: asyncio.TimerHandle | None = None

    def add(self, entry: Entry, seconds: float) -> None:
        """Defer a write. All writes are sent when the time of the first write is over."""
        entry.is_deferred = True
        entry.deadline_ms = entry.deadline.expires_at * 1_000
        self.append(entry)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timeout)

    def take(self) -> list[Entry]:
        """Remove and return all writes."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        entries = [*self]
        self.clear()
        return entries

    def _on_timeout(self) -> None:
        for entry in self.take():
            self._enqueue(entry)
