"""Callbacks of the event loop that an exception from a signal handler can't prevent.

Such an exception can end a callback before its first line, where no ``try`` catches it. So these
callbacks are scheduled twice, and they must be safe to repeat.
"""

import asyncio
from collections.abc import Callable


class Timer:
    """Calls a function after a delay, and once more if that call was interrupted."""

    __slots__ = ("_handles",)

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        seconds: float,
        function: Callable[..., object],
        *args: object,
    ) -> None:
        self._handles: list[asyncio.TimerHandle] = []
        self._handles.append(loop.call_later(seconds, self._run, function, args))
        self._handles.append(loop.call_later(seconds, self._run, function, args))

    def cancel(self) -> None:
        """Prevent the calls that have not begun."""
        for handle in self._handles:
            handle.cancel()

    def _run(self, function: Callable[..., object], args: tuple[object, ...]) -> None:
        function(*args)
        self.cancel()


def when_done(task: asyncio.Task[None], function: Callable[[asyncio.Task[None]], None]) -> None:
    """Call a function twice when a task has ended, so that at least one call completes."""
    task.add_done_callback(function)
    task.add_done_callback(function)
