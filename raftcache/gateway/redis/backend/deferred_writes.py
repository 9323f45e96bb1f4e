"""Delays background writes briefly, so that they share the commit of a client's next write."""

import asyncio
from collections.abc import Callable

from .command_queue import Entry


class DeferredWrites(list[Callable[[], Entry]]):
    """Background writes that wait to share a commit with a client's write.

    If no client writes in time, they are passed to ``enqueue``.
    """

    def __init__(self, enqueue: Callable[[Entry], None]) -> None:
        self._enqueue = enqueue
        self._timer: asyncio.TimerHandle | None = None

    def add(self, build: Callable[[], Entry], seconds: float) -> None:
        """Defer a write. All deferred writes are sent when the oldest write's delay ends."""
        self.append(build)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timeout)

    def take(self) -> list[Entry]:
        """Remove, build and return all writes."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        entries = [build() for build in self]
        self.clear()
        for entry in entries:
            entry.is_deferred = True
            entry.deadline_ms = entry.context.deadline.expires_at * 1_000
        return entries

    def _on_timeout(self) -> None:
        for entry in self.take():
            self._enqueue(entry)
