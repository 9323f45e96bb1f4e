"""Runs a program after this process was killed, so that no `finally` has run."""

import os
import signal
import subprocess

from raftcache.common.system.process_details import python_showing
from raftcache.common.system.signal_state import is_pending, waiting_command

from .environment import program_environment
from .process import JOB_VARIABLE

_waiting: "set[subprocess.Popen[bytes]]" = set()


def _close_inherited_pipes() -> None:
    """Keep a forked child from holding the pipes open after the end of its parent."""
    while _waiting:
        if pipe := _waiting.pop().stdin:
            pipe.close()


os.register_at_fork(after_in_child=_close_inherited_pipes)


class Watchdog:
    """A second process that runs a program if this process ends before :meth:`dismiss`.

    It reads from a pipe. The kernel closes the other end when this process ends. All signals are
    blocked, so that one to the process group does not end the watchdog.
    """

    def __init__(self, program: list[str], *, new_session: bool = False) -> None:
        """Start the process.

        Args:
            program: the name of a Python module, and its arguments.
            new_session: whether it survives a SIGKILL to the process group.
        """
        outside_jobs = {JOB_VARIABLE: ""}
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self._process = subprocess.Popen(
                waiting_command([*python_showing(outside_jobs), "-P", "-m", *program]),
                env=program_environment() | outside_jobs,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                start_new_session=new_session,
            )
            _waiting.add(self._process)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    @property
    def is_ours(self) -> bool:
        """Whether it waits for the end of this process; False in a forked child."""
        return self._process in _waiting

    def has_received(self, number: int) -> bool:
        """Return whether this signal was sent to the watchdog; True if that is unknown."""
        return is_pending(self._process, number)

    def dismiss(self) -> None:
        """Stop the watchdog, so that the program does not run when this process ends."""
        _waiting.discard(self._process)
        self._process.kill()
        self._process.communicate()
