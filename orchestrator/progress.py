"""Progress messages of long commands, their time limits, and polling."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

NOTIFY_SECONDS: Final = 2.0
"""How often the progress is reported. Most commands end before the first time."""

IS_LOCK_WANTED: Final = ContextVar[Callable[[], bool]]("is_lock_wanted", default=lambda: False)
"""Tells whether another command has waited for the lock that this command holds."""

REPORT_WAIT: Final = ContextVar[Callable[[str], None]]("report_wait", default=lambda _: None)
"""Tells the user about an unusually long wait, which can occur in any step of a command."""

LAST_REQUEST_SECONDS: Final = 0.25
"""What a request gets even at the end of a :func:`time_limit`, so that a healthy node is heard."""

_END: Final = ContextVar[float]("end", default=math.inf)


@contextmanager
def time_limit(seconds: float | None) -> Iterator[None]:
    """Let all waits for nodes in the block share this time; None: there is no such limit.

    It ends each :class:`Deadline`, and each request of a prober. The clock of an outer limit stands
    still meanwhile.
    """
    outer_left = time_left()
    _END.set(time.monotonic() + (seconds or math.inf))
    try:
        yield
    finally:
        _END.set(time.monotonic() + outer_left)


def time_left() -> float:
    """Return the seconds until the end of the :func:`time_limit`; negative after it."""
    return _END.get() - time.monotonic()


def within_limit(seconds: float, share: float = 1) -> float:
    """Shorten the time for a request to this share of what is left of the :func:`time_limit`."""
    return min(seconds, max(share * time_left(), LAST_REQUEST_SECONDS))


@contextmanager
def reporting_waits(notify: Callable[[str], None]) -> Iterator[None]:
    """Pass the messages of :data:`REPORT_WAIT` to ``notify`` while the block runs."""
    token = REPORT_WAIT.set(notify)
    try:
        yield
    finally:
        REPORT_WAIT.reset(token)


class ProgressNotes:
    """Passes a message on every :data:`NOTIFY_SECONDS`, and drops the others."""

    def __init__(self, notify: Callable[[str], None] = lambda _: None) -> None:
        self._notify = notify
        self._next = time.monotonic() + NOTIFY_SECONDS

    def say(self, text: str) -> None:
        """Report the progress in words."""
        now = time.monotonic()
        if now >= self._next:
            self._next = now + NOTIFY_SECONDS
            self._notify(text)

    def share(self, what: str, share: float) -> None:
        """Report which share of a step is done."""
        self.say(f"{what}: {int(100 * share)} %")


class Deadline:
    """When a command gives up.

    Args:
        seconds: the time limit that the user has set; None: there is none.
        idle_seconds: without such a limit, how long the command waits without progress.
        waited: how much of that time has already passed.
    """

    def __init__(self, seconds: float | None, idle_seconds: float, waited: float = 0) -> None:
        self._is_fixed = seconds is not None
        self.seconds = idle_seconds if seconds is None else seconds
        self._began = time.monotonic() - waited
        self._limit = self.seconds

    def __str__(self) -> str:
        """Return the limit, for the message after it has passed."""
        return f"{self._limit:g} s" + ("" if self._is_fixed else " without progress")

    @property
    def left(self) -> float:
        """The seconds until the deadline; negative after it."""
        return min(self._began + self._limit - time.monotonic(), time_left())

    @property
    def has_passed(self) -> bool:
        """Whether the command should give up."""
        return self.left < 0

    def on_progress(self) -> None:
        """Start the time again, unless the user has set a limit."""
        if not self._is_fixed:
            self._began, self._limit = time.monotonic(), self.seconds

    def extend(self, seconds_max: float) -> None:
        """Like :meth:`on_progress`, but only up to ``seconds_max`` after the last progress.

        This never delays a command that waits for the lock: it may be the one that ends the outage.
        """
        if not self._is_fixed and not IS_LOCK_WANTED.get()():
            waited = int(time.monotonic() - self._began)  # Messages show whole seconds.
            self._limit = max(self._limit, min(waited + self.seconds, seconds_max))


def polling(seconds: float, pause_seconds: float) -> Iterator[None]:
    """Yield at once, and then after each pause, until ``seconds`` have passed."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(pause_seconds)
        yield
