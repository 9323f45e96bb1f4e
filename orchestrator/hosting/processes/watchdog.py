"""Runs a program after this process was killed, so that no `finally` has run."""

import signal
import subprocess

from .environment import program_environment
from .process import JOB_VARIABLE


class Watchdog:
    """A shell that runs a program if this process ends before :meth:`dismiss`.

    It reads from a pipe. The kernel closes the other end when this process ends. All signals are
    blocked, so that one to the process group does not end the shell.
    """

    def __init__(self, program: list[str], *, new_session: bool = False) -> None:
        """Start the shell.

        Args:
            program: a command with its arguments.
            new_session: whether the shell survives a SIGKILL to the process group.
        """
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self._process = subprocess.Popen(
                ["/bin/sh", "-c", 'read _ || exec "$@"', "sh", *program],
                env={**program_environment(), JOB_VARIABLE: ""},
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=new_session,
            )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
        self.pid = self._process.pid

    def dismiss(self) -> None:
        """Stop the watchdog, so that the program does not run when this process ends."""
        self._process.kill()
        self._process.communicate()
