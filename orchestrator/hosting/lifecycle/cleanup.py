"""Undoes injected faults at the end of a command, even after a signal.

    with CleanupStack() as stack:
        stack.callback(resume, names)
        pause(names)
        ...

Register an undo *before* its action. A Ctrl-C between the two then undoes something that has not
happened, which is harmless.
"""

import signal
from contextlib import ExitStack
from types import FrameType, TracebackType
from typing import Self

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class CleanupStack(ExitStack):
    """An ExitStack whose callbacks also run after Ctrl-C, SIGTERM or SIGHUP.

    Inside the block, these signals raise an exception. During the clean-up, they are ignored.
    """

    def __init__(self, *, signals: bool = True) -> None:
        """Pass ``signals=False`` if the process handles signals itself."""
        super().__init__()
        self._signals = _SIGNALS if signals else ()

    def __enter__(self) -> Self:
        """Install the signal handlers. The previous ones are restored after all other calls."""
        for number in self._signals:
            if number == signal.SIGHUP and signal.getsignal(number) is signal.SIG_IGN:
                continue  # as with `nohup`
            previous = signal.signal(number, _interrupt)
            self.callback(signal.signal, number, previous)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool | None:
        """Call all functions, the last first, and restore the signal handlers."""
        for number in self._signals:
            signal.signal(number, signal.SIG_IGN)
        return super().__exit__(kind, error, traceback)


def _interrupt(number: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt(signal.Signals(number).name)
