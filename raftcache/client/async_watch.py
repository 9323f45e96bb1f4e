"""Watches for asyncio. They use the connections of their client and the cursor of :mod:`.watch`."""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Self

from .connections.asyncio.transport import AsyncTransport
from .requests.records import Event
from .requests.value_codecs import Seconds, V
from .watch import POLL_MS, Cursor, WatchBase


class AsyncWatch(WatchBase[V]):
    """An asynchronous iterator over changes, returned by :meth:`AsyncClient.watch`.

    It is also a context manager: the watch includes all changes since its block was entered, even
    if the iteration begins later. One task iterates; any task can close the watch, which ends the
    iteration.
    """

    def __init__(
        self,
        cursor: Cursor[V],
        exchange: AsyncTransport,
        transport_of_loop: Callable[[], AsyncTransport] | None = None,
        timeout_ms: float = POLL_MS,
    ) -> None:
        self._cursor = cursor
        self._timeout_ms = timeout_ms
        """How long the start may take."""
        self._transport_of_loop = transport_of_loop or (lambda: exchange)
        """Returns the connections of the running event loop."""
        self._poll: asyncio.Task[None] | None = None
        self._closed = False

    def __repr__(self) -> str:
        """Return the watched keys and the next revision."""
        return f"<AsyncWatch of {self._cursor!r}{': closed' * self._closed}>"

    def __aiter__(self) -> Self:
        """Return the watch."""
        return self

    async def __anext__(self) -> Event[V]:
        """Wait for the next change and return it."""
        event = await self.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def next(self, timeout: Seconds | None = None) -> Event[V] | None:
        """Return the next change, or None if the watch was closed or ``timeout`` seconds passed.

        Raises:
            Compacted: The cluster no longer has the next changes, so some were missed. Read the
                keys again and start a new watch.
            Undecodable: The codec cannot decode the value of this change. The next call continues
                after it.
        """
        for left_ms in self._cursor.time_left(timeout):
            if self._closed or self._transport_of_loop().closed:
                return None
            await self._poll_once(left_ms)
        return self._cursor.next_event()

    def close(self) -> None:
        """End the iteration, also if another task is waiting in it."""
        self._closed = True
        if self._poll is not None:
            self._poll.cancel()

    async def __aenter__(self) -> Self:
        """Start the watch: it includes all changes from now on."""
        await self._cursor.announce(self._transport_of_loop(), self._timeout_ms)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the watch."""
        self.close()

    async def _poll_once(self, left_ms: float) -> None:
        if self._poll is not None:
            raise RuntimeError("another task iterates over this watch: each needs its own")
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        cancellations = task.cancelling()
        self._poll = asyncio.create_task(self._cursor.poll(self._transport_of_loop(), left_ms))
        try:
            await self._poll
        except asyncio.CancelledError:
            if task.cancelling() > cancellations or not self._closed:  # this task was cancelled
                self._poll.cancel()
                raise
        finally:
            self._poll = None
