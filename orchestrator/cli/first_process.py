"""Reaps orphaned processes when this is the first process of a container.

The kernel makes process 1 the parent of orphaned processes, which stay as zombies until it waits
for them. The command itself runs in a child, so that its own children are left to it.
"""

import os
import signal

from raftcache.common.system.signal_state import wait_for_signal

_FORWARDED = {
    *(signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2),
}
_FROM_TERMINAL = {signal.SIGINT, signal.SIGQUIT}
"""A terminal sends these signals to the child, too."""

container_ends_with_command = False
"""Whether this process is the child of process 1. All processes end when that ends."""


def run_in_child() -> int | None:
    """Return None in the child, which continues. In process 1, return the child's exit code."""
    watched = {signal.SIGCHLD, *_FORWARDED}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, watched)
    child = os.fork()
    if child == 0:
        global container_ends_with_command  # noqa: PLW0603 - set once, before anything reads it
        container_ends_with_command = True
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        return None
    while (code := _reap(child)) is None:
        number, is_from_kernel = wait_for_signal(watched)
        by_terminal = number in _FROM_TERMINAL and is_from_kernel
        if number in _FORWARDED and not by_terminal:
            os.kill(child, number)
    return code


def _reap(child: int) -> int | None:
    """Wait for all ended processes; return the exit code of ``child`` if it was among them."""
    code = None
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return code
        if pid == 0:
            return code
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            code = code if code >= 0 else 128 - code
