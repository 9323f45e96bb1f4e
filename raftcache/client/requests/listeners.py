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


class Notifications:
    """Decides what listeners receive: every change of state, and the loss of every session.

    It combines the changes of the session with the outages of watches.
    """

    def __init__(self, listeners: list[Listener], outage: WatchOutage) -> None:
        self._listeners = listeners
        self._outage = outage
        self._session: Session | None = None
        self._session_state: State | None = None
        self._had_outage = outage.is_active
        self._last_state: State | None = None

    def due(self, session: Session | None) -> list[tuple[Listener, State]]:
        """Return the calls of listeners that are due, in order."""
        has_outage = self._outage.is_active
        state = None if session is None else session.state(now_ms())
        of_session = [] if session is None or state is None else self._changes(session, state)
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
            for one in (
                listener.due(of_session) if isinstance(listener, SessionListener) else combined
            )
        ]

    def _changes(self, session: Session, state: State) -> list[State]:
        """Return the states of sessions that listeners have not received yet."""
        changes = []
        if session is not self._session:
            if self._session_state not in (None, State.LOST):
                changes.append(State.LOST)  # the previous session
            self._session, self._session_state = session, None
        if state is not self._session_state:
            changes.append(state)
            self._session_state = state
        return changes


def logger() -> "logging.Logger":
    """Return the logger of the client."""
    import logging  # noqa: PLC0415 - hardly ever needed, and slow to import

    return logging.getLogger("raftcache.client")
