"""Keeps an asyncio client's session alive and calls its listeners."""

import asyncio

from ..errors import RequestError, SessionExpired
from .connections.async_transport import AsyncTransport
from .keepalive import Notifications, notify
from .requests import routing
from .requests.clock import now_ms
from .requests.sessions import Listener, Session

_RENEW_AGAIN_S = 0.05


class AsyncSessionKeepalive:
    """Renews the current session and calls ``listeners`` at each change of its state."""

    def __init__(self, transport: AsyncTransport, listeners: list[Listener]) -> None:
        self._notifications = Notifications(listeners, transport.routing.nodes.watch_outage)
        self._session: Session | None = None
        self._task: asyncio.Task[None] | None
        self.move_to(transport)

    def keep(self, session: Session) -> None:
        """Keep this session alive instead of the previous one."""
        self.stop()
        self._session = session
        self._task = task = asyncio.get_running_loop().create_task(self._keep(session))

        def on_end(ended: asyncio.Task[None]) -> None:
            # Only an exception from a signal handler ends it early; then the session still exists.
            if ended is self._task and not ended.cancelled() and ended.exception() is not None:
                self.keep(session)

        task.add_done_callback(on_end)

    def move_to(self, transport: AsyncTransport) -> None:
        """Use other connections, because the event loop of the task was closed."""
        self._transport = transport
        self._task = None
        transport.routing.nodes.watch_outage.on_change = lambda: self.notify(self._session)

    def stop(self) -> list[asyncio.Task[None]]:
        """Stop the task and return it, if there is one."""
        task, self._task, self._session = self._task, None, None
        if task is None:
            return []
        task.cancel()
        return [task]

    def notify(self, session: Session | None) -> None:
        """Call the listeners with the state of a session, unless they know it already."""
        for listener, state in self._notifications.due(session):
            notify(listener, state)

    async def _keep(self, session: Session) -> None:
        """Renew a session and call the listeners until the session ends."""
        while not session.is_inherited:
            now = now_ms()
            self.notify(session)
            if session.ended:
                return
            if now < session.renew_at_ms():
                until_ms = min(session.renew_at_ms(), session.next_change_ms(now))
                await asyncio.sleep((until_ms - now) / 1_000 + 0.001)
                continue
            deadline_ms = session.next_change_ms(now)
            call = routing.Call(self._transport.routing, routing.Kind.READ, deadline_ms)
            try:
                await self._transport.perform(call, "session_keepalive", {"session": session.id})
            except SessionExpired:
                session.ended = True
            except RequestError:
                await asyncio.sleep(_RENEW_AGAIN_S)
            else:
                session.renewed(now)
