"""Finds out who sent a signal, and which signals a process has pending or ignores."""

import re
import select
import signal
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

_WAIT_IN_SHELL = 'read _ || exec "$@" >&2'
_WAIT_IN_PYTHON = """
import os, signal, sys
while asked := os.read(0, 1):
    os.write(1, bytes([asked[0] in signal.sigpending()]))
os.dup2(2, 1)
os.execv(sys.argv[1], sys.argv[1:])
"""
"""macOS shows pending signals only to the process itself, so this program answers questions."""
_ANSWER_SECONDS = 2.0


def wait_for_signal(numbers: Iterable[int]) -> tuple[int, bool]:
    """Wait for a blocked signal. Return it, and whether the kernel is known to be its sender."""
    if sys.platform == "linux":
        came = signal.sigwaitinfo(numbers)
        return came.si_signo, came.si_code > 0
    return signal.sigwait(numbers), False


def waiting_command(program: list[str]) -> list[str]:
    """Return a command that becomes ``program`` when its standard input is closed.

    The output of ``program`` goes to the standard error.
    """
    if sys.platform == "linux":
        return ["/bin/sh", "-c", _WAIT_IN_SHELL, "sh", *program]
    return [sys.executable, "-I", "-S", "-c", _WAIT_IN_PYTHON, *program]


def is_pending(waiting: "subprocess.Popen[bytes]", number: int) -> bool:
    """Return whether a :func:`waiting_command` has a signal pending; True if that is unknown."""
    if sys.platform == "linux":
        return has_pending(waiting.pid, number)
    assert waiting.stdin is not None, "its input is an unbuffered pipe"
    assert waiting.stdout is not None, "and so is its output"
    try:
        waiting.stdin.write(bytes([number]))
    except OSError:
        return True
    has_answered, _, _ = select.select([waiting.stdout], [], [], _ANSWER_SECONDS)
    return not has_answered or waiting.stdout.read(1) != b"\0"


def has_pending(pid: int, number: int) -> bool:
    """Return whether a process has a signal pending; True if that is unknown, as on macOS.

    SIGKILL stays pending until the parent has waited for the process.
    """
    return _is_among(pid, "ShdPnd", number)


def ignores(pid: int, number: int) -> bool:
    """Return whether a process ignores a signal; True if that is unknown, as on macOS."""
    return _is_among(pid, "SigIgn", number)


def _is_among(pid: int, field: str, number: int) -> bool:
    """Return whether a signal set of /proc/PID/status has a signal; True if that is unknown."""
    with suppress(OSError):
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
        if found := re.search(rf"^{field}:\s*([0-9a-f]+)$", status, re.MULTILINE):
            return bool(int(found[1], 16) >> (number - 1) & 1)
    return True
