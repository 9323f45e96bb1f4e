"""Keeps a blocking client's session alive and calls its listeners.

Renewals have their own thread and connections, so that neither calls nor listeners delay them. The
thread starts with the first session and holds no reference to the client.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from ..errors import RequestError, SessionExpired
from .client_key import ClientKey
from .connections.background import BackgroundTransport
from .connections.blocking_transport import Interrupted
from .connections.threads import allocate_lock, sleep
from .connections.worker import Worker
from .requests import routing
from .requests.clock import now_ms
from .requests.sessions import Listener, Session, SessionListener, State
from .requests.watch_outage import WatchOutage

if TYPE_CHECKING:
    import logging

_RETRY_S = 0.05
_LISTENER_RETRY_S = 0.25


class StateChanges:
    """Decides what listeners receive: every change of state, and the loss of every session."""

    def __init__(self) -> None:
        self._session: Session | None = None
        self._last_state: State | None = None

    def of(self, session: Session, state: State) -> list[State]:
        """Return the states that listeners have not received yet."""
        changes = []
        if session is not self._session:
            if self._last_state not in (None, State.LOST):
                changes.append(State.LOST)  # the previous session
            self._session, self._last_state = session, None
        if state is not self._last_state:
            changes.append(state)
            self._last_state = state
        return changes


class Notifications:
    """Combines the changes of the session with the outages of watches."""

    def __init__(self, listeners: list[Listener], outage: WatchOutage) -> None:
        self._listeners = listeners
        self._outage = outage
        self._changes = StateChanges()
        self._had_outage = outage.is_active
        self._last_state: State | None = None

    def due(self, session: Session | None) -> list[tuple[Listener, State]]:
        """Return the calls of listeners that are due, in order."""
        has_outage = self._outage.is_active
        state = None if session is None else session.state(now_ms())
        of_session = [] if session is None or state is None else self._changes.of(session, state)
        states = [one for one in of_session if not (has_outage and one is State.CONNECTED)]
        if has_outage and not self._had_outage:
            states.insert(0, State.SUSPENDED)
        elif self._had_outage and not has_outage and state is not State.SUSPENDED:
            states.append(State.CONNECTED)
        self._had_outage = has_outage
        combined = []
        for one in states:
            if one is State.LOST or one is not self._last_state:
                combined.append(one)
                self._last_state = one
        return [
            (listener, one)
            for listener in [*self._listeners]
            for one in (of_session if isinstance(listener, SessionListener) else combined)
        ]


class SessionKeepalive(BackgroundTransport):
    """Renews the current session and calls ``listeners`` at each change of its state."""

    def __init__(
        self, endpoints: Sequence[str], listeners: list[Listener], key: ClientKey | None = None
    ) -> None:
        super().__init__("raftcache-session", endpoints, key)
        self._listeners = listeners
        self._session: Session | None = None
        outage = self.routing.nodes.watch_outage
        outage.on_change = self._notify  # in the thread of the watch: this one may be renewing
        self._notifications = Notifications(listeners, outage)
        self._notifying = allocate_lock()
        self._listener_workers: dict[int, Worker] = {}
        """One thread per listener, by the listener's id, so that a slow listener delays no
        other."""

    def keep(self, session: Session) -> None:
        """Keep this session alive instead of the previous one."""
        self._session = session
        self.check()

    def check(self) -> None:
        """Check the session at once, because another thread has learned that it has changed."""
        self.worker.submit(lambda: None)

    def close(self, *, wait: bool = True) -> None:
        """Stop the threads and close the connections; again this has no effect.

        This does not wait for a running listener, because the listener itself may have called it.
        """
        for worker in [*self._listener_workers.values()]:
            worker.stop(lambda: None, wait=False)
        super().close(wait=wait)

    def _on_idle(self) -> float | None:
        """Notify the listeners and renew the session; return the seconds until the next step."""
        session = self._session
        if session is None:
            return None
        self._notify()
        if session.ended:
            return None
        now = now_ms()
        if now >= session.renew_at_ms():
            self._renew(session)
            return 0.0
        until_ms = min(session.renew_at_ms(), session.next_change_ms(now))
        return max(0.0, until_ms - now) / 1_000 + 0.001

    def _renew(self, session: Session) -> None:
        """Send a renewal, and try again until it succeeds or the state changes."""
        # The lease counts from here, not from the reply: the cluster may have renewed it already.
        sent_ms = now_ms()
        deadline_ms = session.next_change_ms(sent_ms)
        call = routing.Call(self.routing, routing.Kind.READ, deadline_ms)
        try:
            self.perform(call, "session_keepalive", {"session": session.id})
        except SessionExpired:
            session.ended = True
        except (RequestError, Interrupted):
            sleep(_RETRY_S)
        else:
            session.renewed(sent_ms)

    def _notify(self) -> None:
        with self._notifying:
            calls = [] if self.is_closed else self._notifications.due(self._session)
            if calls:
                self._stop_removed_listeners()
            for listener, state in calls:
                workers = self._listener_workers
                worker = workers.setdefault(id(listener), Worker("raftcache-listener"))
                worker.submit(partial(_notify_until_done, worker, listener, state))

    def _stop_removed_listeners(self) -> None:
        for known in self._listener_workers.keys() - map(id, [*self._listeners]):
            self._listener_workers.pop(known).stop(lambda: None, wait=False)


def _notify_until_done(worker: Worker, listener: Listener, state: State) -> None:
    """Call a listener, and repeat the call while the cluster cannot serve its requests.

    A session is usually lost because the cluster is unreachable. A listener that writes its keys
    again would then fail at first.
    """
    is_first = True
    while worker.is_wanted:
        try:
            listener(state)
        except RequestError as error:
            if is_first:
                _log().warning("a listener failed on %s and is called again: %s", state, error)
            is_first = False
            sleep(_LISTENER_RETRY_S)
        except Exception:  # noqa: BLE001 - nobody else could log it
            _log().exception("a listener failed on %s", state)
            return
        else:
            return


def notify(listener: Listener, state: State) -> None:
    """Call a listener and log any exception, because no caller could catch it."""
    try:
        listener(state)
    except Exception:  # noqa: BLE001 - nobody else could log it
        _log().exception("a listener failed on %s", state)


def _log() -> "logging.Logger":
    import logging  # noqa: PLC0415 - hardly ever needed, and slow to import

    return logging.getLogger("raftcache.client")
