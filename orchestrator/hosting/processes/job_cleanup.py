"""Finds and ends all processes of a job, which is a command that `lock` or `run` has started.

Each process is marked with the job's id (``job_marks``), or has a parent that is. So it is found
even in another process group or session, or after its parent has ended. A cluster that the command
starts has an empty id, because it may outlive the command.

Run as a program, this module ends the processes of a job whose `lock` or `run` was killed.
"""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from raftcache.common.system.process_details import all_pids
from raftcache.common.system.process_state import Process, Sample, sample, send

from .job_marks import delete_mark, marked_ids

GRACE_SECONDS = 10.0
"""Time between SIGTERM and SIGKILL, in which the processes may clean up."""
GRACE_SECONDS_WITHOUT_LOCK = 5.0
"""The same after the lock has expired, when another client may hold it."""
POLL_SECONDS = 0.05


class Member(NamedTuple):
    """A process of a job."""

    process: Process
    is_own: bool
    """Whether the process is not in a nested job, which is ended by its own `lock` or `run`."""


class Members:
    """Finds the processes of a job."""

    def __init__(self, job: str) -> None:
        self._job = job
        self._found: dict[Process, list[str]] = {}
        """The ids of each process at the last search. It may have lost its parent since."""

    def find(self, *, command: int = 0) -> list[Member]:
        """Return the running processes, the ``command`` itself first."""
        samples = {pid: seen for pid in all_pids() if (seen := sample(pid)) and not seen.zombie}
        marks = {pid: marked_ids(pid) for pid in samples}
        self._found = {
            Process(pid, samples[pid].created): ids
            for pid in sorted(samples, key=lambda pid: (pid != command, pid))
            if self._job in (ids := self._ids(pid, samples, marks))
        }
        return [
            Member(process, is_own=ids[-1] == self._job) for process, ids in self._found.items()
        ]

    def _ids(
        self, pid: int, samples: Mapping[int, Sample], marks: Mapping[int, list[str] | None]
    ) -> list[str]:
        """Return the ids of the jobs of a process. Without a mark, it has the ids of its parent."""
        while seen := samples.get(pid):
            if (ids := marks[pid]) is not None:
                return ids
            if seen.parent_pid == os.getpid():
                return [self._job]
            if earlier_ids := self._found.get(Process(pid, seen.created)):
                return earlier_ids
            pid = seen.parent_pid
        return []


def end(
    find_left: Callable[[], list[Member]],
    has_ended: Callable[[], bool],
    *,
    asked: set[Process],
    seconds: float,
) -> None:
    """End all processes of a job; return once none is left.

    They get SIGTERM, except the processes in ``asked``, which have got it already, and SIGKILL
    after ``seconds``. ``has_ended`` returns whether the command itself has ended.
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
    end(Members(job).find, lambda: True, asked=set(), seconds=GRACE_SECONDS_WITHOUT_LOCK)
    delete_mark(job)


if __name__ == "__main__":
    main(sys.argv[1:])
