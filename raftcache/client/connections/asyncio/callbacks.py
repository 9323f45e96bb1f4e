"""Event loop callbacks that still run if a signal handler raises an exception.

An exception such as ``KeyboardInterrupt`` can abort a callback before its first line, where no
``try`` catches it. These callbacks are therefore scheduled twice, and must be idempotent.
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
