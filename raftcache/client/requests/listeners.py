"""Decides which states the listeners of a client receive."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .clock import now_ms
from .sessions import Listener, Session, SessionListener, State

if TYPE_CHECKING:
    import logging


@dataclass(slots=True)
class WatchOutage:
    """Whether a watch of a client has reached no node for longer than ``timeout_ms``.

    It ends with the next answer to any call of the client, so also if that watch was closed.
    """

    timeout_ms: float = math.inf
    on_change: Callable[[], None] = lambda: None
    is_active: bool = False

    def set(self, *, is_active: bool) -> None:
        """Record that a watch has failed for too long, or that the cluster has answered."""
        if is_active != self.is_active:
            self.is_active = is_active
            self.on_change()


class SessionChanges:
    """Finds every change of the state of a session, and the loss of every session."""

    def __init__(self) -> None:
        self._session: Session | None = None
        self._last_state: State | None = None

    def of(self, session: Session, state: State) -> list[State]:
        """Return the states that listeners have not received yet."""
        changes = []
        if session is not self._session:
            if self._last_state not in (None, State.LOST):
                changes.append(State.LOST)  # the previous session
            self._session = session
            self._last_state = None
        if state is not self._last_state:
            changes.append(state)
            self._last_state = state
        return changes


class Notifications:
    """Combines the changes of the session with the outages of watches, for the listeners."""

    def __init__(self, listeners: list[Listener], outage: WatchOutage) -> None:
        self._listeners = listeners
        self._outage = outage
        self._session_changes = SessionChanges()
        self._had_outage = outage.is_active
        self._last_state: State | None = None

    def due(self, session: Session | None) -> list[tuple[Listener, State]]:
        """Return the calls of listeners that are due, in order."""
        session_state = None
        of_session = []
        if session is not None:
            session_state = session.state(now_ms())
            of_session = self._session_changes.of(session, session_state)
        of_client = self._without_repeats(self._with_outage(of_session, session_state))
        calls = []
        for listener in list(self._listeners):
            states = (
                listener.due(of_session) if isinstance(listener, SessionListener) else of_client
            )
            calls += [(listener, state) for state in states]
        return calls

    def _with_outage(self, of_session: list[State], session_state: State | None) -> list[State]:
        """Return the states of the client, which is suspended during an outage."""
        had_outage, self._had_outage = self._had_outage, self._outage.is_active
        if self._had_outage:
            states: list[State] = [state for state in of_session if state is not State.CONNECTED]
            return states if had_outage else [State.SUSPENDED, *states]
        if had_outage and session_state is not State.SUSPENDED:
            return [*of_session, State.CONNECTED]
        return of_session

    def _without_repeats(self, states: list[State]) -> list[State]:
        """Leave out what listeners know already. Each loss is that of another session."""
        changes = []
        for state in states:
            if state is State.LOST or state is not self._last_state:
                changes.append(state)
                self._last_state = state
        return changes


def logger() -> "logging.Logger":
    """Return the logger of the client."""
    import logging  # noqa: PLC0415 - hardly ever needed, and slow to import

    return logging.getLogger("raftcache.client")
