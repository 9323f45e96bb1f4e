"""The session of an asyncio client: the tasks that open it, renew it and delete its keys.

An exception from a signal handler can end any of them early. Then it is started again.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from raftcache.client.connections.shared.guard import RESTART_S, Guard
from raftcache.client.connections.shared.session_manager import Cleanup, SessionManager
from raftcache.client.connections.shared.session_renewal import renew
from raftcache.client.connections.shared.transport import Transport
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.listeners import Notifications
from raftcache.client.requests.sessions import Listener, Session, State

from .callbacks import when_done
from .transport import AsyncTransport

_CLEANUP_MS: Final = 5_000
_CLEANUP_AGAIN_S: Final = 0.05


class AsyncSessionManager(SessionManager):
    """Keeps the current session alive and calls ``listeners`` at each change of its state."""

    def __init__(
        self,
        transport: AsyncTransport,
        listeners: list[Listener],
        ttl_ms: int,
        *,
        exactly_once: bool,
    ) -> None:
        super().__init__(ttl_ms, exactly_once=exactly_once)
        outage = transport.routing.nodes.watch_outage
        outage.on_change = self._on_outage
        self._notifications = Notifications(listeners, outage)
        self._due: deque[tuple[Listener, State]] = deque()
        self._loop: asyncio.AbstractEventLoop | None = None
        """The event loop in which a watch has last reported an outage."""
        self._transport = transport
        self._opening: asyncio.Task[None] | None = None
        self._renewing: asyncio.Task[None] | None = None
        self._cleanups: dict[asyncio.Task[None], Cleanup] = {}
        self._is_stopped = False

    @property
    def _is_closed(self) -> bool:
        return self._is_stopped or self._transport.closed

    def resume(self, transport: AsyncTransport) -> None:
        """Start the tasks again in the running event loop, because theirs was closed."""
        self._transport = transport
        self._opening = self._renewing = None
        if self.current is not None:
            self._use(self.current)
        for task in list(self._cleanups):
            self.start_cleanup(self._cleanups[task])
            del self._cleanups[task]

    def stop(self) -> list[asyncio.Task[None]]:
        """Cancel the tasks for renewals and cleanups, and return them.

        Cleanups need not finish, because the cluster deletes their keys when the session ends.
        """
        self._is_stopped = True
        tasks = [task for task in (self._renewing, *self._cleanups) if task is not None]
        for task in tasks:
            task.cancel()
        return tasks

    def start_cleanup(self, cleanup: Cleanup) -> None:
        """Delete keys in the background, until that succeeds or their session has ended."""
        work = partial(self._clean_up_until_done, cleanup)
        task = asyncio.create_task(self._run_guarded(work, "deleting keys of the session"))
        self._cleanups[task] = cleanup

        def on_end(ended: asyncio.Task[None]) -> None:
            # A task is cancelled when its loop ends. Then the next loop continues the cleanup.
            if ended in self._cleanups and not ended.cancelled():
                if ended.exception() is not None and not self._is_closed:
                    self.start_cleanup(cleanup)
                del self._cleanups[ended]

        when_done(task, on_end)

    async def _clean_up_until_done(self, cleanup: Cleanup) -> None:
        extend = self._transport.routing.nodes.round_trip.extend
        while await self.clean_up(self._transport, [cleanup], now_ms() + extend(_CLEANUP_MS)):
            await self._transport.sleep(_CLEANUP_AGAIN_S)

    async def _open_or_wait(self, transport: Transport, deadline_ms: float) -> None:
        # A task, because an exception from a signal handler could leave an asyncio.Lock locked.
        if self._is_closed:
            raise ValueError("this AsyncClient is closed")
        if self._opening is None or self._opening.done():
            self._opening = asyncio.create_task(self._open(transport, deadline_ms))
            await self._opening
        else:
            await asyncio.wait([self._opening], timeout=(deadline_ms - now_ms()) / 1_000)

    def _use(self, session: Session) -> None:
        if self._is_closed:
            return
        if self._renewing is not None:
            self._renewing.cancel()
        work = partial(self._keep_alive, session)
        self._renewing = task = asyncio.create_task(self._run_guarded(work, "renewing the session"))

        def on_end(ended: asyncio.Task[None]) -> None:
            if ended is self._renewing and not ended.cancelled() and ended.exception() is not None:
                self._use(session)

        when_done(task, on_end)
        self.current = session

    async def _keep_alive(self, session: Session) -> None:
        """Renew a session and call the listeners until the session ends."""
        while not session.is_inherited:
            self._notify()
            if session.ended:
                return
            await asyncio.sleep(await renew(self._transport, session))

    async def _run_guarded(self, work: Callable[[], Awaitable[None]], what: str) -> None:
        """Run ``work`` again after an exception, unless that ends the task or the event loop."""
        guard = Guard(what, lambda error: self._is_closed or not isinstance(error, Exception))
        while True:
            with guard:
                return await work()
            await asyncio.sleep(RESTART_S)

    def _on_outage(self) -> None:
        """Notify the listeners in the event loop. The thread of a near cache can end an outage."""
        try:
            self._loop = asyncio.get_running_loop()
        except RuntimeError:
            if self._loop is not None:
                with suppress(RuntimeError):  # it is closed
                    self._loop.call_soon_threadsafe(self._notify)
        else:
            self._notify()

    def _notify(self) -> None:
        """Call the listeners. If one of them ends the event loop, the others are called later."""
        self._due.extend(self._notifications.due(self.current))
        while self._due:
            listener, state = self._due.popleft()
            with Guard(f"on {state}, a listener", _ends_loop):
                listener(state)


def _ends_loop(error: BaseException) -> bool:
    return isinstance(error, KeyboardInterrupt | SystemExit)
