"""The session of a blocking client: the locks around it, and the thread that renews it.

Renewals have their own thread and connections, so that neither calls nor listeners delay them. The
thread starts with the first session and holds no reference to the client.
"""

import sys
from _thread import RLock
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.shared.guard import RESTART_S, Guard
from raftcache.client.connections.shared.session_manager import Numbered, SessionManager
from raftcache.client.connections.shared.session_renewal import renew
from raftcache.client.connections.shared.threads import allocate_lock, sleep, start
from raftcache.client.connections.shared.transport import Transport, run_blocking
from raftcache.client.requests import maps
from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.client.requests.listeners import Notifications, logger
from raftcache.client.requests.sessions import AllocatedNumbers, Listener, Session, State
from raftcache.errors import RequestError

from .background_transport import BackgroundTransport
from .transport import Interrupted

_CHECK_S: Final = 0.1
"""How often a thread that waits for another one checks whether its call was cancelled."""
_LISTENER_RETRY_S: Final = 0.25
_has_gil: Final = getattr(sys, "_is_gil_enabled", lambda: True)


class BlockingSessionManager(SessionManager):
    """A session that the threads of a client share. ``listeners`` get each change of its state.

    It is used only in threads in which no signal handler runs (:mod:`.worker`), because an
    exception there could leave a lock locked.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        key: ClientKey | None,
        listeners: list[Listener],
        ttl_ms: int,
        *,
        exactly_once: bool,
    ) -> None:
        super().__init__(ttl_ms, exactly_once=exactly_once)
        self.keepalive = BackgroundTransport("raftcache-session", endpoints, key, self._keep_alive)
        """Renews the current session. Close it before the session."""
        self._opening = RLock()
        """Only its owner can release this kind of lock."""
        self._numbering = allocate_lock()
        self._listeners = listeners
        outage = self.keepalive.routing.nodes.watch_outage
        outage.on_change = self._on_outage
        self._notifications = Notifications(listeners, outage)
        self._notifying = allocate_lock()
        self._pending: dict[int, list[State]] = {}
        """The states for each listener that is running, by its id. It has a thread of its own
        until it has received them, so that a slow listener delays no other."""
        self._waiting: list[Listener] = []
        """The listeners whose thread could not be started yet."""
        self._start_guard = Guard("starting the thread of a listener")

    def try_number(self, fields: maps.Operation, numbers: AllocatedNumbers) -> Numbered | None:
        """Give a write its sequence numbers without taking a lock, or return None.

        None means that no session is open, that too many writes are unanswered, or that Python runs
        without the GIL and so needs the lock.
        """
        return SessionManager.try_number(self, fields, numbers) if _has_gil() else None

    async def _open_or_wait(self, transport: Transport, deadline_ms: float) -> None:
        try:  # a time limit can be raised in this thread just when it gets the lock
            if self._opening.acquire(True, _CHECK_S):
                await self._open(transport, deadline_ms)
            else:
                await transport.sleep(0)  # raises if the call was cancelled
        finally:
            with suppress(RuntimeError):  # this thread did not get the lock
                self._opening.release()

    def _use(self, session: Session) -> None:
        self.current = session
        try:
            self._notify()
        except RuntimeError as error:  # Python 3.12.0 to 3.12.2 start no thread at exit.
            raise_if_interruption(error)
            self.current = None  # A retry must not get a lock that nothing renews.
            raise

    def _notify(self) -> None:
        """Check the session at once, because another thread has learned that it has changed."""
        self.keepalive.worker.wake()

    def _keep_alive(self) -> float | None:
        """Notify the listeners and renew the session; return the seconds until the next step."""
        self._start_listeners()
        seconds = self._renew()
        return RESTART_S if self._waiting else seconds

    def _renew(self) -> float | None:
        session = self.current
        if session is None or session.ended:
            return None
        try:
            return run_blocking(renew(self.keepalive, session))
        except Interrupted:
            return None  # it is being closed

    def _on_outage(self) -> None:
        """Notify the listeners that an outage of watches has begun or ended.

        This runs in the watch's thread, because the session's thread may be blocked in a renewal.
        """
        self._start_listeners()
        if self._waiting:
            with self._start_guard:
                self._notify()

    def _start_listeners(self) -> None:
        if sys.is_finalizing():
            return
        with self._notifying:
            due = [] if self.keepalive.is_closed else self._notifications.due(self.current)
            for listener, state in due:
                if id(listener) not in self._pending:
                    self._waiting.append(listener)
                self._pending.setdefault(id(listener), []).append(state)
            starting, self._waiting = self._waiting, []
        for listener in starting:
            with self._start_guard:  # the process may have too many threads
                start(partial(self._deliver, listener), "raftcache-listener")
                continue
            with self._notifying:
                self._waiting.append(listener)

    def _deliver(self, listener: Listener) -> None:
        """Call a listener until it has received all states. Closing the client does not wait."""
        while True:
            with self._notifying:
                if self.keepalive.is_closed or not self._pending[id(listener)]:
                    del self._pending[id(listener)]
                    return
                state = self._pending[id(listener)].pop(0)
            with Guard(f"on {state}, a listener"):
                self._call_until_done(listener, state)

    def _call_until_done(self, listener: Listener, state: State) -> None:
        """Call a listener, and retry the call while the cluster cannot serve its requests.

        A session is usually lost because the cluster is unreachable. A listener that writes its
        keys again would then fail at first.
        """
        is_first = True
        while is_first or (not self.keepalive.is_closed and listener in self._listeners.copy()):
            try:
                listener(state)
            except RequestError as error:
                if is_first:
                    logger().warning(
                        "a listener failed on %s and is called again: %s", state, error
                    )
                is_first = False
                sleep(_LISTENER_RETRY_S)
            else:
                return
