"""Reads the arguments, variables and open files of other processes, with psutil.

psutil is imported on first use, because clients do not have it, and most commands do not need it.
"""

import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    import psutil

_Answer = TypeVar("_Answer")
_FREE_OPTION = "-X"
"""Python accepts any ``name=value`` after this option."""


def ask_psutil(pid: int, question: Callable[["psutil.Process"], _Answer]) -> _Answer | None:
    """Return a fact about a process; None if the process has ended, or the fact is hidden."""
    import psutil

    if pid <= 0:  # On macOS, 0 is the kernel, but a signal to 0 goes to the caller's own group.
        return None
    try:
        return question(psutil.Process(pid))
    except (psutil.Error, OSError, RuntimeError, SystemError):  # the last two only on macOS
        return None


def all_pids() -> list[int]:
    """Return the pids of all processes, in ascending order."""
    import psutil

    return [pid for pid in psutil.pids() if pid > 0]


def pids_in_session(session: int) -> list[int]:
    """Return the pids of a session. That is much faster than a search for child processes."""
    found = []
    for pid in all_pids():
        with suppress(OSError):
            if os.getsid(pid) == session:
                found.append(pid)
    return found


def arguments_of(pid: int) -> list[str]:
    """Return the arguments of a process, program included; empty if they can't be read."""
    arguments = ask_psutil(pid, lambda process: process.cmdline()) or []
    return [os.fsencode(argument).decode("utf-8", "replace") for argument in arguments]


def open_files_of(pid: int) -> dict[int, str]:
    """Return the paths of the regular files that a process has open, by descriptor."""
    files = ask_psutil(pid, lambda process: process.open_files()) or []
    return {file.fd: file.path for file in files}


def hides_environments() -> bool:
    """Return whether the variables of a process may be hidden even from its own user.

    macOS does that for restricted programs, such as its shell and its other commands.
    """
    return sys.platform != "linux"


def python_showing(variables: Mapping[str, str], python: str = sys.executable) -> list[str]:
    """Return the start of a Python command for which :func:`variable_of` finds these variables.

    Where environments are visible, it adds nothing, and only the environment counts.
    """
    command = [python]
    if hides_environments():
        for name, value in variables.items():
            command += [_FREE_OPTION, f"{name}={value}"]
    return command


def variable_of(pid: int, name: str) -> str | None:
    """Return a variable with which a process was started; None if it has none, or that's hidden."""
    if _lacks_variable(pid, name):
        return None
    value = (ask_psutil(pid, _environment) or {}).get(name)
    if value is None and hides_environments():
        for option, argument in pairwise(arguments_of(pid)):
            if option == _FREE_OPTION and argument.startswith(f"{name}="):
                return argument.removeprefix(f"{name}=")
    return value


def _lacks_variable(pid: int, name: str) -> bool:
    """Rule out most processes without psutil, which is slow for a search among all processes."""
    if sys.platform == "linux":
        with suppress(OSError):
            if len(os.listdir(f"/proc/{pid}/task")) == 1:  # noqa: PTH208 - faster
                try:
                    return os.fsencode(name) not in Path(f"/proc/{pid}/environ").read_bytes()
                except (ProcessLookupError, PermissionError):  # of the kernel, or of another user
                    return True
    return False


def _environment(process: "psutil.Process") -> dict[str, str]:
    """Return the environment of a process, from another thread if the main thread has ended."""
    import psutil

    # The files in /proc of an ended thread belong to root, so other users are denied access.
    with suppress(psutil.NoSuchProcess, psutil.AccessDenied):
        return process.environ()
    if sys.platform == "linux":  # There, the ID of a thread works as a pid.
        for thread in process.threads():
            if thread.id != process.pid:
                return psutil.Process(thread.id).environ()
    return {}
