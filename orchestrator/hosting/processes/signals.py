"""Receives signals while a command runs, and finds out whether the command got them, too.

A terminal sends Ctrl-C to the whole foreground process group, so the command gets it, too, and may
handle it. `kill -INT PID` reaches only one process. The kernel does not show the difference. But a
second process of the group, the watchdog, blocks all signals: a signal to the group stays pending
there.
"""

import os
import signal
import time
from contextlib import suppress
from types import FrameType

from .watchdog import Watchdog

_NOT_ENDING = {
    signal.SIGKILL,
    signal.SIGSTOP,
    signal.SIGCHLD,
    signal.SIGCONT,
    signal.SIGURG,
    signal.SIGWINCH,
    signal.SIGTTIN,
    signal.SIGTTOU,
}
"""Signals that can't be caught, or that don't end a process by default."""
_FAULTS = {signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGTRAP}
"""Signals of a fault in this process itself, which can't continue after them."""
ENDING = frozenset(signal.valid_signals()) - _NOT_ENDING - _FAULTS - {signal.SIGTSTP}
"""Signals that end a process by default."""
_DELIVERY_SECONDS = 0.01
"""Time for the kernel to signal all processes of a group, which takes microseconds."""


class Received:
    """Records signals instead of ending the process, until the process ends."""

    def __init__(self, *, if_killed: list[str]) -> None:
        """Start recording; ``if_killed`` is the module of the watchdog, with its arguments."""
        self._came: list[int] = []
        self._watchdog: Watchdog | None = None
        with suppress(OSError):
            self._watchdog = Watchdog(if_killed)
        for number in ENDING | {signal.SIGTSTP}:
            if signal.getsignal(number) is not signal.SIG_IGN:  # ignored signals stay ignored
                signal.signal(number, self._note)

    def take(self) -> list[int]:
        """Return the signals since the last call."""
        came, self._came = self._came, []
        return came

    def by_group(self, number: int) -> bool:
        """Return whether this signal was sent to the process group; True if that is unknown."""
        time.sleep(_DELIVERY_SECONDS)
        return self._watchdog is None or self._watchdog.has_received(number)

    def suspend(self) -> None:
        """Pause this process after Ctrl-Z; return when it continues."""
        signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTSTP)
        signal.signal(signal.SIGTSTP, self._note)

    def close(self) -> None:
        """End the watchdog; signals are still recorded."""
        if self._watchdog is not None:
            self._watchdog.dismiss()

    def _note(self, number: int, _frame: FrameType | None) -> None:
        self._came.append(number)
