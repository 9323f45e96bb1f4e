"""Runs the command of `lock` or `run`, and ends it together with all its descendants."""

import errno
import os
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Mapping
from types import TracebackType
from typing import IO, Any, Self

from raftcache.common.system.orphans import adopt_orphans, reap_orphans
from raftcache.common.system.process_state import Process
from raftcache.common.system.signal_state import ignores

from ...errors import OrchestratorError
from .child_environment import child_environment
from .job_cleanup import GRACE_SECONDS, POLL_SECONDS, Member, Members, end, send_if_allowed
from .job_cleanup import __name__ as CLEANER  # noqa: N812 - a constant here
from .job_marks import delete_mark, open_mark
from .process import JOB_VARIABLE
from .signals import Received

EXIT_SIGNALLED = 128
_KEYS = (signal.SIGINT, signal.SIGQUIT)
"""Signals that terminal keys send; a command may handle them and continue."""


class NotExecutable(OrchestratorError):  # noqa: N818 - named for the fact
    """The system can't execute the command."""

    code = "command"
    exit_code = 126


class Job:
    """A running command. An exception that leaves the ``with`` block ends all its processes."""

    def __init__(
        self,
        command: list[str],
        environment: Mapping[str, str],
        *,
        stdout: IO[str] | int | None = None,
        stderr: int | None = None,
    ) -> None:
        """Start the command; ``environment`` adds variables to ours."""
        self._id = secrets.token_hex(8)
        self._members = Members(self._id)
        ids = f"{os.environ.get(JOB_VARIABLE, '')} {self._id}".strip()
        self._interrupted = False
        """Whether the command got an interrupt, which it may have handled."""
        self._to_end = False
        self._group_has_sigterm = False
        self._stopped: list[Process] = []
        self._code: int | None = None
        self._received = Received(if_killed=[CLEANER, self._id])
        variables = child_environment({**environment, JOB_VARIABLE: ids})
        adopt_orphans()
        try:
            with open_mark(self._id, ids) as mark:
                self._child = _start(
                    command, env=variables, stdout=stdout, stderr=stderr, pass_fds=mark
                )
        except BaseException:
            self._close()
            raise
        # A signal that came during the start may not have reached the command.
        self._to_end = any(number != signal.SIGTSTP for number in self._received.take())

    def __enter__(self) -> Self:
        """Return the job itself."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """End all processes of the job if an exception left the block."""
        try:
            if kind is not None:
                self.end()
        finally:
            self._close()

    def goes_on(self) -> bool:
        """Return whether the command runs, and no signal has requested its end."""
        self._handle_signals()
        return not self._to_end and self._child.poll() is None

    def is_cancelled(self) -> bool:
        """Return whether a signal has interrupted the command, or requested its end."""
        self._handle_signals()
        return self._to_end or self._interrupted

    def wait(self, seconds: float = POLL_SECONDS) -> int | None:
        """Return the exit code as a shell reports it; None if it still runs after ``seconds``.

        If this process got a signal to end, it ends the job first.
        """
        if self._code is not None:
            return self._code
        self._resume()
        self._handle_signals()
        if self._to_end:
            return self.end()
        if self._stopped:
            return None
        self._has_ended()
        try:
            code = self._child.wait(seconds)
        except subprocess.TimeoutExpired:
            return None
        self._handle_signals()
        if self._interrupted and -code in _KEYS and self._is_cleaning_up():
            time.sleep(seconds)  # a shell ends at once, while its children still clean up
            return None
        if self._to_end or (self._interrupted and code != 0):
            return self.end()
        self._code = _shell_code(code)
        return self._code

    def end(self, seconds: float = GRACE_SECONDS) -> int:
        """End all processes of the job; return the exit code of the command.

        Further signals to this process are ignored.
        """
        asked = set()
        if self._group_has_sigterm:
            asked = {member.process for member in self._find() if _is_in_our_group(member)}
        end(self._find, self._has_ended, asked=asked, seconds=seconds)
        self._code = _shell_code(self._child.wait())
        return self._code

    def _close(self) -> None:
        self._received.close()
        delete_mark(self._id)

    def _handle_signals(self) -> None:
        """Handle the signals that this process has received."""
        for number in self._received.take():
            if number == signal.SIGTSTP:
                self._suspend()
            elif number in _KEYS and self._got_signal(number):
                self._interrupted = True
            else:
                self._to_end = True
                if number == signal.SIGTERM:
                    self._group_has_sigterm = self._got_signal(number)

    def _got_signal(self, number: int) -> bool:
        """Return whether the command received this signal, too."""
        return _group(self._child.pid) in {os.getpgrp(), None} and self._received.by_group(number)

    def _is_cleaning_up(self) -> bool:
        """Return whether processes still run that got the interrupt and do not ignore it."""
        return any(
            _is_in_our_group(member) and not ignores(member.process.pid, signal.SIGINT)
            for member in self._find()
        )

    def _suspend(self) -> None:
        """Pause the job and this process until it gets SIGCONT.

        The job continues at the next call of :meth:`wait`, as its lock may have expired meanwhile.
        """
        self._stopped = [member.process for member in self._find()]
        for process in self._stopped:
            send_if_allowed(process, signal.SIGSTOP)
        self._received.suspend()

    def _resume(self) -> None:
        for process in self._stopped:
            send_if_allowed(process, signal.SIGCONT)
        self._stopped = []

    def _find(self) -> list[Member]:
        return self._members.find(command=self._child.pid)

    def _has_ended(self) -> bool:
        """Return whether the command has ended; reap adopted orphans, too."""
        has_ended = self._child.poll() is not None
        reap_orphans(self._child.pid)
        return has_ended


def _start(command: list[str], **options: Any) -> "subprocess.Popen[bytes]":
    try:
        return subprocess.Popen(command, **options)
    except OSError as error:
        if error.errno == errno.ENOEXEC:  # a script without a first line that names its shell
            script = shutil.which(command[0]) or command[0]
            return subprocess.Popen(["/bin/sh", script, *command[1:]], **options)
        raise NotExecutable(f"{command[0]}: can't be executed: {error.strerror}") from error


def _group(pid: int) -> int | None:
    try:
        return os.getpgid(pid)
    except ProcessLookupError:
        return None


def _is_in_our_group(member: Member) -> bool:
    return _group(member.process.pid) == os.getpgrp()


def _shell_code(code: int) -> int:
    return code if code >= 0 else EXIT_SIGNALLED - code
