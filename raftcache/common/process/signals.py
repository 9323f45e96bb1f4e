"""The signal mask, which a process inherits from the program that starts it."""

import signal


def unblock_signals() -> None:
    """Let all signals through. Call it before any thread or child starts: they inherit the mask."""
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
