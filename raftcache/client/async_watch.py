"""Watches for asyncio. They use the connections of their client and the cursor of :mod:`.watch`."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Generic, Self

from ..errors import RequestError
from .connections.async_transport import AsyncTransport
from .requests import routing
from .requests.clock import now_ms
from .requests.codec import Fields
from .requests.records import Event
from .requests.values import V
from .resources import NotCopyable
from .watch import ANNOUNCE_MS, FROM_NOW, HOLD_MS, POLL_MS, REPLY_MS, RETRIED, Cursor

_PAUSE_S = 0.05


class AsyncWatch(NotCopyable, Generic[V]):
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
    ) -> None:
        self._cursor = cursor
        self._transport_of_loop = transport_of_loop or (lambda: exchange)
        """Returns the connections of the running event loop."""
        self._poll: asyncio.Task[None] | None = None
        self._closed = False

    def __repr__(self) -> str:
        """Return the watched keys and the next revision."""
        return f"<AsyncWatch of {self._cursor!r}{': closed' * self._closed}>"

    def _advice(self) -> str:
        return "create a client there, and watch from the revision behind the last event"

    @property
    def next_rev(self) -> int | None:
        """The revision from which a new watch would continue, if all received events were returned.

        None: some were not, or the watch has not started.
        """
        return None if self._cursor.has_events else self._cursor.next_rev

    def __aiter__(self) -> Self:
        """Return the watch."""
        return self

    async def __anext__(self) -> Event[V]:
        """Wait for the next change and return it."""
        event = await self.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def next(self, timeout: float | None = None) -> Event[V] | None:
        """Return the next change, or None if the watch was closed or ``timeout`` seconds passed.

        Raises:
            Compacted: The cluster no longer has the next changes, so some were missed. Read the
                keys again and start a new watch.
            Undecodable: The codec cannot decode the value of this change. The next call continues
                after it.
        """
        left_ms = math.inf if timeout is None else max(0.0, timeout * 1_000)
        deadline_ms = now_ms() + left_ms
        while not self._cursor.has_events:
            if self._closed or left_ms < 0 or self._transport_of_loop().closed:
                return None
            await self._poll_once(left_ms)
            left_ms = min(deadline_ms - now_ms(), left_ms - 1)  # a timeout of 0 polls once
        return self._cursor.next_event()

    def close(self) -> None:
        """End the iteration, also if another task is waiting in it."""
        self._closed = True
        if self._poll is not None:
            self._poll.cancel()

    async def __aenter__(self) -> Self:
        """Start the watch: it includes all changes from now on."""
        await self._begin()
        with suppress(RequestError):  # the first poll reports what is wrong
            await self._request(0, ANNOUNCE_MS)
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
        self._poll = asyncio.create_task(self._ask(left_ms))
        try:
            await self._poll
        except asyncio.CancelledError:
            if not self._poll.cancelled() or not self._closed:  # this task was cancelled
                self._poll.cancel()
                raise
        except RETRIED:
            await asyncio.sleep(_PAUSE_S)
        finally:
            self._poll = None

    async def _ask(self, left_ms: float) -> None:
        limit_ms = min(left_ms + REPLY_MS, POLL_MS)
        await self._begin(limit_ms)
        self._cursor.take(await self._request(min(left_ms, HOLD_MS), limit_ms))

    async def _request(self, wait_ms: float, limit_ms: float) -> Fields:
        transport, deadline_ms = self._transport_of_loop(), now_ms() + limit_ms
        call = routing.Call(
            transport.routing,
            routing.Kind.READ,
            deadline_ms,
            any_node=True,
            hold_ms=wait_ms,
            is_watch=True,
        )
        return await transport.perform(call, "watch", self._cursor.fields(wait_ms))

    async def _begin(self, limit_ms: float = POLL_MS) -> None:
        if self._cursor.next_rev is None:
            transport = self._transport_of_loop()
            call = routing.Call(
                transport.routing, routing.Kind.READ, now_ms() + limit_ms, is_watch=True
            )
            reply = await transport.perform(call, FROM_NOW.op, FROM_NOW.fields)
            self._cursor.begin(FROM_NOW.read(reply))
