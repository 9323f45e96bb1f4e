"""How the threads of a blocking client wait for a lock, a job or another caller's result.

They share one connection, and each of them sleeps until its change has happened. If the process
has too few file descriptors for that connection, or can't start its thread, they ask the leader
from time to time instead.
"""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

from raftcache.errors import NoLeader, RequestError, Unauthorized

from .connections.shared import descriptors
from .connections.shared.connection import Connection
from .connections.shared.threads import signal
from .requests import wire_format
from .requests.clock import left, now_s
from .requests.interruptions import raise_if_interruption
from .requests.routing import Kind, Routing
from .requests.specs import AtLeader, RequestSpec
from .requests.steps import Changed, Steps, Within
from .requests.value_codecs import BYTES
from .shared_polls import SharedPolls
from .watch import HOLD_MS, POLL_MS, REPLY_MS, RETRIED, Cursor

Perform: TypeAlias = Callable[[RequestSpec[None], float], None]

IDLE_HOLD_MS: Final = 20_000
"""How long a node holds the further polls of a wait, so that idle threads cause little work."""
_REPLY_S: Final = 0.5
"""How late the reply to a poll may be on a fast link, before another node is asked."""
_PAUSE_S_MIN: Final = 0.02
_PAUSE_S_MAX: Final = 0.5
"""Within these bounds, a thread without the connection pauses for a quarter of its wait so far."""


class _Wait:
    """The wait of one thread."""

    def __init__(self, step: Changed) -> None:
        self.cursor = Cursor(BYTES, step.key, step.prefix, from_rev=step.from_rev, prev=False)
        self._began = now_s()
        self.deadline = self._began + step.seconds
        self.error: RequestError | None = None
        self.is_idle = False
        """Whether the current node has answered a poll without a change."""

    @property
    def is_over(self) -> bool:
        """Whether the wait has a result, or has timed out."""
        return self.error is not None or self.cursor.has_events or left(self.deadline) == 0

    def ask_after_pause(self, perform: Perform) -> None:
        """Pause, and then ask the leader for the change, as in any other call of the client."""
        pause = max(_PAUSE_S_MIN, (now_s() - self._began) / 4)
        time.sleep(min(pause, _PAUSE_S_MAX, left(self.deadline)))
        spec = AtLeader("watch", self.cursor.request(0).fields, Kind.READ, self.cursor.take)
        with suppress(*RETRIED):
            perform(spec, min(left(self.deadline) + REPLY_MS / 1_000, POLL_MS / 1_000))


class ChangeWaits(SharedPolls[_Wait | None]):
    """The waits of a client. The watcher None has short polls, which show if the node fails."""

    _reports_outages = True

    def __init__(self, known: Routing) -> None:
        super().__init__("raftcache-waits", known)
        self._waits: dict[_Wait, Callable[[], None]] = {}
        """The function that wakes each thread, oldest first. Whoever removes it calls it."""

    def wait(self, step: Changed, perform: Perform) -> object | None:
        """Return the first event, or None after the timeout or when the client is closed."""
        wait, done = _Wait(step), signal()
        try:
            while not self._hand_over(wait, done.give):
                wait.ask_after_pause(perform)
                if wait.is_over:
                    return wait.cursor.next_event()
            if not self.is_closed:
                done.wait(left(wait.deadline) if step.seconds < math.inf else -1)
        finally:
            self._end(wait)
        if wait.error is not None:
            raise wait.error
        return wait.cursor.next_event()

    def _hand_over(self, wait: _Wait, wake: Callable[[], None]) -> bool:
        """Pass a wait to the polling thread if possible; return whether ``wake`` gets called."""
        if not (self._is_polling or descriptors.have_room()):
            return False
        self._waits[wait] = wake
        try:
            self.wake()
        except RuntimeError as error:  # Python 3.12.0 to 3.12.2 start no thread at exit.
            raise_if_interruption(error)
            return self._waits.pop(wait, None) is None
        return True

    def _end(self, wait: _Wait) -> None:
        if (wake := self._waits.pop(wait, None)) is not None:
            wake()

    def _close(self) -> None:
        for wait in self._waits.copy():
            self._end(wait)
        super()._close()

    def _connect(self) -> Connection | None:
        for wait in self._waits.copy():
            wait.is_idle = False
        return super()._connect()

    def _watchers(self) -> list[_Wait | None]:
        waits = self._waits.copy()
        return [None, *waits] if any(wait.is_idle for wait in waits) else [*waits]

    def _poll(self, watcher: _Wait | None) -> Steps[None]:
        if watcher is None:
            yield from self._advance(Cursor(BYTES, b"\0", None, from_rev=None, prev=False), HOLD_MS)
            return
        hold_ms = min(left(watcher.deadline) * 1_000, IDLE_HOLD_MS if watcher.is_idle else HOLD_MS)
        try:
            yield from self._advance(watcher.cursor, hold_ms)
        except (*RETRIED, Unauthorized):  # the next connection uses a replaced credential
            raise
        except RequestError as error:
            watcher.error = error
        watcher.is_idle = True
        if watcher.is_over:
            self._end(watcher)

    def _advance(self, cursor: Cursor[bytes], hold_ms: float) -> Steps[None]:
        seconds = self.routing.nodes.round_trip.extend_s(_REPLY_S)
        reply = yield Within(cursor.request(math.ceil(hold_ms)), seconds)
        cursor.take(reply)
        has_leader = wire_format.leader_of(reply) is not None
        if cursor.is_ahead_of(reply, hold_ms) or not (has_leader or reply["events"]):
            raise NoLeader("the node may lack the latest changes")
