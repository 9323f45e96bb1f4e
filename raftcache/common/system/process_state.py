"""Identifies a process, reads its state, and sends it a signal.

The system reuses pids, so a process is identified by its pid and its start.

On Linux, this module reads /proc itself. psutil gives the start as a time of day, which moves when
the clock is set, and does not show that a process has begun to exit.
"""

import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from .process_details import ask_psutil

if TYPE_CHECKING:
    import psutil

# Of /proc/PID/stat, after the name:
_STATE_FIELD = 0
_PARENT_FIELD = 1
_FLAGS_FIELD = 6
_CPU_FIELDS = slice(11, 13)
_THREADS_FIELD = 17
_STARTED_FIELD = 19
_RESIDENT_FIELD = 21

_PF_EXITING = 0x4
"""Linux sets this flag before it closes the sockets of a process, and changes the state later."""


class Process(msgspec.Struct, frozen=True):
    """Identifies a process: the pid may belong to another one later, with another ``created``."""

    pid: int
    created: int
    """The start time: in clock ticks since boot on Linux, and as a hash on macOS."""


class Sample(msgspec.Struct, frozen=True):
    """The state of a process at one moment."""

    created: int
    paused: bool
    zombie: bool
    """Whether all threads have ended, and only the exit status is left for the parent."""
    resident_bytes: int
    cpu_seconds: float = 0.0
    parent_pid: int = 0
    exiting: bool = False
    """Whether the process has begun to exit. It may still hold its ports and files."""


def sample(pid: int) -> Sample | None:
    """Return the state of a process; None if there is none, or if its start is hidden."""
    if sys.platform == "linux":
        return _sample_from_proc(pid)
    return ask_psutil(pid, _sample_from_psutil)


def _sample_from_proc(pid: int) -> Sample | None:
    try:
        raw = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    # The name is in parentheses, and may contain spaces and parentheses itself.
    fields = raw.rpartition(b")")[2].split()
    if len(fields) <= _RESIDENT_FIELD:
        return None
    state = fields[_STATE_FIELD]
    # This is the state of the main thread. After it has ended, another thread that waits for the
    # disk may still hold ports and files.
    has_ended = state in {b"Z", b"X"}
    return Sample(
        created=int(fields[_STARTED_FIELD]),
        paused=state in {b"T", b"t"},
        zombie=has_ended and int(fields[_THREADS_FIELD]) <= 1,
        resident_bytes=int(fields[_RESIDENT_FIELD]) * os.sysconf("SC_PAGE_SIZE"),
        cpu_seconds=sum(map(int, fields[_CPU_FIELDS])) / os.sysconf("SC_CLK_TCK"),
        parent_pid=int(fields[_PARENT_FIELD]),
        exiting=has_ended or bool(int(fields[_FLAGS_FIELD]) & _PF_EXITING),
    )


def _sample_from_psutil(process: "psutil.Process") -> Sample | None:
    # What is hidden becomes None, such as the memory of another user's process.
    facts = process.as_dict(
        ["create_time", "status", "ppid", "num_threads", "memory_info", "cpu_times"]
    )
    if facts["create_time"] is None:
        return None
    memory, times = facts["memory_info"], facts["cpu_times"]
    has_ended = facts["status"] in {"zombie", "dead"}
    return Sample(
        # psutil adjusts `create_time` when the clock is set, but hashes the kernel's own value.
        created=hash(process),
        paused=facts["status"] == "stopped",
        zombie=has_ended and (facts["num_threads"] or 0) <= 1,
        resident_bytes=memory.rss if memory else 0,
        cpu_seconds=times.user + times.system if times else 0.0,
        parent_pid=facts["ppid"] or 0,
        exiting=has_ended,
    )


def age_seconds(pid: int) -> float | None:
    """Return how long ago a process was started; None if there is none, or if that is hidden."""
    if sys.platform == "linux":
        seen = _sample_from_proc(pid)
        uptime = time.clock_gettime(time.CLOCK_BOOTTIME)
        return None if seen is None else uptime - seen.created / os.sysconf("SC_CLK_TCK")
    return ask_psutil(pid, lambda process: time.time() - process.create_time())


def identify(pid: int) -> Process | None:
    """Return the process that has this pid now; None if there is none, or only a zombie."""
    found = sample(pid)
    return None if found is None or found.zombie else Process(pid, found.created)


def is_alive(process: Process) -> bool:
    """Return whether this process still runs."""
    return identify(process.pid) == process


def send(process: Process, number: signal.Signals) -> bool:
    """Send a signal to this process; return False if it has ended or can't be identified.

    A pid file descriptor ensures that no later process with the same pid gets the signal. macOS and
    Linux before 5.3 have none, and some containers forbid them.
    """
    handle = _open_pid(process.pid)
    try:
        if not is_alive(process):
            return False
        if sys.platform == "linux" and handle is not None:
            signal.pidfd_send_signal(handle, number)
        else:
            os.kill(process.pid, number)
    except ProcessLookupError:
        return False
    finally:
        if handle is not None:
            os.close(handle)
    return True


def _open_pid(pid: int) -> int | None:
    """Return a pid file descriptor, or None if the process is gone or the system has none."""
    if sys.platform == "linux" and hasattr(os, "pidfd_open"):
        with suppress(OSError):
            return os.pidfd_open(pid)
    return None
