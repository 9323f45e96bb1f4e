"""Finds and ends all processes of a job, which is a command that `lock` or `run` has started.

Each process has the job's id in its environment, or a parent that has it. So it is found even in
another process group or session, or after its parent has ended. A cluster that the command starts
has an empty id, because it may outlive the command.

Run as a program, this module ends the processes of a job whose `lock` or `run` was killed.
"""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from .process import JOB_VARIABLE, Process, identify, send

GRACE_SECONDS = 10.0
"""Time between SIGTERM and SIGKILL, in which the processes may clean up."""
GRACE_SECONDS_WITHOUT_LOCK = 5.0
"""The same after the lock has expired, when another client may hold it."""
POLL_SECONDS = 0.05


class Member(NamedTuple):
    """A process of a job."""

    process: Process
    is_own: bool
    """Whether it is not in a nested job, which is ended by its own `lock` or `run`."""


def find(job: str, *, command: int = 0) -> list[Member]:
    """Return the running processes of a job, the ``command`` itself first."""
    import psutil  # noqa: PLC0415 - only needed if a job does not end by itself

    seen = {
        process.pid: (process.info["ppid"], (process.info["environ"] or {}).get(JOB_VARIABLE))
        for process in psutil.process_iter(["ppid", "environ"])
    }
    members = []
    for pid in sorted(seen, key=lambda pid: (pid != command, pid)):
        ids = _ids(job, pid, seen)
        process = identify(pid) if job in ids else None
        if process is not None:
            members.append(Member(process, is_own=ids[-1] == job))
    return members


def _ids(job: str, pid: int, seen: Mapping[int, tuple[int, str | None]]) -> list[str]:
    """Return the ids of the jobs of a process, the innermost last.

    If its environment is empty or can't be read, it belongs to the jobs of its parent.
    """
    while pid in seen:
        parent, ids = seen[pid]
        if ids is not None:
            return ids.split()
        if parent == os.getpid():
            return [job]
        pid = parent
    return []


def end(
    find_left: Callable[[], list[Member]],
    has_ended: Callable[[], bool],
    *,
    asked: set[Process],
    seconds: float,
) -> None:
    """End all processes of a job; return once none is left.

    They get SIGTERM, except those in ``asked``, which have got it already, and SIGKILL after
    ``seconds``. ``has_ended`` returns whether the command itself has ended.
    """
    kill_at = time.monotonic() + seconds
    asks = True
    looks_without_any = 0
    while looks_without_any < 2:  # the first look may miss a process that is just being forked
        command_has_ended = has_ended()
        left = find_left()
        looks_without_any = 0 if left or not command_has_ended else looks_without_any + 1
        if time.monotonic() >= kill_at:
            for member in left:
                send_if_allowed(member.process, signal.SIGKILL)
        elif asks or command_has_ended:  # until then, the command may start processes to clean up
            for member in left:
                if member.is_own and member.process not in asked:
                    send_if_allowed(member.process, signal.SIGTERM)
                    send_if_allowed(member.process, signal.SIGCONT)  # if it is paused
                asked.add(member.process)
            asks = False
        if left:
            time.sleep(POLL_SECONDS)


def send_if_allowed(process: Process, number: signal.Signals) -> None:
    """Send a signal, unless the process belongs to another user."""
    with contextlib.suppress(PermissionError):
        send(process, number)


def main(arguments: list[str]) -> None:
    """End the processes of the job with the given id."""
    (job,) = arguments
    end(lambda: find(job), lambda: True, asked=set(), seconds=GRACE_SECONDS_WITHOUT_LOCK)


if __name__ == "__main__":
    main(sys.argv[1:])
