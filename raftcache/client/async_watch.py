"""Watches for asyncio. They use the connections of their client and the cursor of :mod:`.watch`."""

import asyncio
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Self

from raftcache.errors import Unreachable

from .connections.asyncio.batching import ONE_DEADLINE_MS
from .connections.asyncio.transport import AsyncTransport
from .requests.clock import left_s, now_ms
from .requests.interruptions import suppress_unless_interrupted
from .requests.records import Event
from .requests.value_codecs import Seconds, V
from .watch import POLL_MS, REPLY_MS, RETRIED, Cursor, WatchBase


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
        self._start: asyncio.Task[None] | None = None
        """Reads the revision at which the watch begins."""
        self._unstarted: set[Self] = set()
        """The watches for whose start the calls of the client wait."""
        self._poll: asyncio.Task[None] | None = None
        """The pending poll, which may outlast the call that began it."""
        self._is_iterated = False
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

        If ``timeout`` is None or True, the call waits forever. If it is 0, negative or False, the
        call does not wait.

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
        self._unstarted.discard(self)
        for task in filter(None, map(_running, (self._start, self._poll))):
            task.cancel()

    async def __aenter__(self) -> Self:
        """Start the watch: it includes all changes from now on."""
        if start := _running(self._start):
            await asyncio.wait([start])
            if not start.cancelled():
                start.result()
        await self._cursor.start(self._transport_of_loop(), self._timeout_ms)
        await self._cursor.announce(self._transport_of_loop())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the watch."""
        self.close()

    def _start_soon(self, unstarted: set[Self]) -> None:
        """Start the watch in the background. It stays in ``unstarted`` until it has started."""
        self._unstarted = unstarted
        unstarted.add(self)
        with suppress_unless_interrupted(RuntimeError):  # no event loop of the client is running
            self._starting(self._timeout_ms)

    async def _await_start(self, deadline_ms: float) -> None:
        """Wait until the watch has started, or has an error that its iteration will raise.

        Raises:
            Unreachable: The deadline has passed.
        """
        cause: BaseException | None = None
        while self._cursor.next_rev is None and not self._closed:
            if (seconds := left_s(deadline_ms)) == 0:
                raise Unreachable(
                    f"the call was not sent, because {self!r} has not started, and could have"
                    f" missed a change: {cause or 'no node answered by the deadline'}"
                )
            start = self._starting(seconds * 1_000)
            # The task may end at the same deadline, with a more precise error.
            await asyncio.wait([start], timeout=seconds + ONE_DEADLINE_MS / 1_000)
            if start.done() and not start.cancelled() and (error := start.exception()):
                if not isinstance(error, RETRIED):
                    break
                cause = cause or error
        self._unstarted.discard(self)

    def _starting(self, limit_ms: float) -> asyncio.Task[None]:
        """Return the task that starts the watch; create one if none is running."""
        transport = self._transport_of_loop()

        async def start() -> None:
            await self._cursor.start(transport, limit_ms)
            self._unstarted.discard(self)

        self._start = _running(self._start) or _in_background(start())
        return self._start

    async def _poll_once(self, left_ms: float) -> None:
        if self._is_iterated:
            raise RuntimeError(
                "another task iterates over this watch: each task needs its own watch"
            )
        try:
            self._is_iterated = True
            poll = _running(self._poll) or _in_background(self._poll_until(now_ms() + left_ms))
            self._poll = poll
            await asyncio.wait([poll], timeout=min(left_ms + REPLY_MS, POLL_MS) / 1_000)
        finally:
            self._is_iterated = False
        if poll.done() and not poll.cancelled():
            poll.result()

    async def _poll_until(self, deadline_ms: float) -> None:
        if start := _running(self._start):
            await asyncio.wait([start])
        await self._cursor.poll(self._transport_of_loop(), left_s(deadline_ms) * 1_000)


def _in_background(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Create a task that need not be awaited: asyncio does not log its exception."""
    task = asyncio.create_task(work)
    task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
    return task


def _running(task: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
    """Return ``task`` if it can still run, or None if it is done or its event loop is closed."""
    return None if task is None or task.done() or task.get_loop().is_closed() else task
