"""Identifies, inspects and signals processes.

The system reuses pids, so a process is identified by its pid and start time. The processes of a
cluster also carry the id of the run in their environment (``RAFTCACHE_RUN_ID``). This module reads
/proc directly, because importing psutil would slow down `status` and `kill`.
"""

import os
import signal
from collections.abc import Iterator
from io import FileIO
from pathlib import Path
from typing import NamedTuple

import msgspec

from ...progress import polling

RUN_ID_VARIABLE = "RAFTCACHE_RUN_ID"
JOB_VARIABLE = "RAFTCACHE_JOB"
"""Ids of the `lock` and `run` commands that started a process; empty: it may outlive them."""
_PROC = Path("/proc")
_DELETED = " (deleted)"
# Of /proc/PID/stat, after the name:
_STATE_FIELD = 0
_PARENT_FIELD = 1
_CPU_FIELDS = slice(11, 13)
_THREADS_FIELD = 17
_STARTED_FIELD = 19
_RESIDENT_FIELD = 21


class Process(msgspec.Struct, frozen=True):
    """Identifies a process: the pid may belong to another one later, with another ``created``."""

    pid: int
    created: int
    """Start time in clock ticks since boot."""


class Sample(msgspec.Struct, frozen=True):
    """The state of a process at one moment."""

    created: int
    paused: bool
    zombie: bool
    """Whether all threads have ended, and only the exit status is left for the parent."""
    resident_bytes: int
    cpu_seconds: float = 0.0
    parent_pid: int = 0


def sample(pid: int) -> Sample | None:
    """Return the state of a process; None if there is none."""
    try:
        raw = (_PROC / str(pid) / "stat").read_bytes()
    except OSError:
        return None
    # The name is in parentheses, and may contain spaces and parentheses itself.
    fields = raw[raw.rindex(b")") + 2 :].split()
    state = fields[_STATE_FIELD]
    # This is the state of the main thread. After it has ended, another thread that waits for the
    # disk may still hold ports and files.
    is_alone = int(fields[_THREADS_FIELD]) <= 1
    return Sample(
        created=int(fields[_STARTED_FIELD]),
        paused=state in {b"T", b"t"},
        zombie=state in {b"Z", b"X"} and is_alone,
        resident_bytes=int(fields[_RESIDENT_FIELD]) * os.sysconf("SC_PAGE_SIZE"),
        cpu_seconds=sum(map(int, fields[_CPU_FIELDS])) / os.sysconf("SC_CLK_TCK"),
        parent_pid=int(fields[_PARENT_FIELD]),
    )


def identify(pid: int) -> Process | None:
    """Return the process that has this pid now; None if there is none, or only a zombie."""
    found = sample(pid)
    return None if found is None or found.zombie else Process(pid, found.created)


def is_alive(process: Process) -> bool:
    """Return whether this process still runs."""
    return identify(process.pid) == process


def send(process: Process, number: signal.Signals) -> bool:
    """Send a signal to this process; return False if it has ended.

    A pid file descriptor ensures that no later process with the same pid gets the signal. Kernels
    before 5.3 have none, and some containers forbid them.
    """
    try:
        handle = open_pid(process.pid)
        try:
            if not is_alive(process):
                return False
            if handle is None:
                os.kill(process.pid, number)
            else:
                signal.pidfd_send_signal(handle, number)
        finally:
            if handle is not None:
                os.close(handle)
    except ProcessLookupError:
        return False
    return True


def open_pid(pid: int) -> int | None:
    """Return a pid file descriptor, or None if the process is gone or the kernel refuses."""
    try:
        return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else None
    except OSError:
        return None


def terminate(processes: list[Process], seconds: float) -> list[Process]:
    """Send SIGTERM to processes; return those that still run after ``seconds``."""
    for process in processes:
        send(process, signal.SIGCONT)  # a paused process can't handle SIGTERM
        send(process, signal.SIGTERM)
    return wait_gone(processes, seconds)


def wait_gone(processes: list[Process], seconds: float) -> list[Process]:
    """Wait until the processes have ended; return those that still run after ``seconds``."""
    for _ in polling(seconds, 0.005):
        if not (processes := [process for process in processes if is_alive(process)]):
            break
    return processes


def wait_paused(processes: list[Process], seconds: float) -> None:
    """Wait until the processes are paused or have ended.

    SIGSTOP takes effect when the process is scheduled next, which takes longer on a busy host.
    """
    for _ in polling(seconds, 0.001):
        samples = [sample(process.pid) for process in processes if is_alive(process)]
        if all(seen is None or seen.paused for seen in samples):
            return


def processes_of_run(run_id: str) -> list[Process]:
    """Return all processes with this run id in their environment, except the calling one."""
    if not run_id:
        return []
    found = [identify(pid) for pid, its_id in processes_with_run_id() if its_id == run_id]
    return [process for process in found if process is not None and process.pid != os.getpid()]


def processes_with_run_id() -> Iterator[tuple[int, str]]:
    """Yield the pid and the run id of every process that has one."""
    for pid in _all_pids():
        if (run_id := variable_of(pid, RUN_ID_VARIABLE)) is not None:
            yield pid, run_id.decode("ascii", "replace")


def children_of(parents: list[Process]) -> list[Process]:
    """Return the running child processes of these processes."""
    parent_pids = {parent.pid for parent in parents}
    return [
        Process(pid, seen.created)
        for pid in _all_pids()
        if (seen := sample(pid)) and seen.parent_pid in parent_pids and not seen.zombie
    ]


def _all_pids() -> list[int]:
    return sorted(int(name) for name in os.listdir(_PROC) if name.isdigit())  # noqa: PTH208 - faster


def variable_of(pid: int, name: str) -> bytes | None:
    """Return a variable with which a process was started; None if it has none, or that's hidden."""
    try:
        environment = _environment(pid)
    except OSError:  # it has ended, or belongs to another user
        return None
    _, found, rest = (b"\0" + environment).partition(f"\0{name}=".encode())
    return rest.partition(b"\0")[0] if found else None


def command_line(pid: int) -> str:
    """Return the command line of a process for a message; empty if it can't be read."""
    return " ".join(" ".join(arguments_of(pid)).split())


def arguments_of(pid: int) -> list[str]:
    """Return the arguments of a process, program included; empty if they can't be read."""
    try:
        raw = (_PROC / str(pid) / "cmdline").read_bytes()
    except OSError:
        return []
    return raw.decode("utf-8", "replace").rstrip("\0").split("\0")


def listening_ports(pid: int) -> list[int]:
    """Return the TCP ports on which a process listens, in ascending order."""
    import psutil  # noqa: PLC0415 - takes 30 ms, and is rarely needed

    try:
        process = psutil.Process(pid)
        every = getattr(process, "net_connections", None) or process.connections
        return sorted(
            {
                connection.laddr.port
                for connection in every("tcp")
                if connection.status == psutil.CONN_LISTEN
            }
        )
    except (psutil.Error, OSError):
        return []


class Folder(NamedTuple):
    """The working directory of a process."""

    path: Path
    """The present path, or the last one of a deleted folder."""
    deleted: bool
    link: Path
    """A link in /proc that leads to the folder even if ``path`` does not."""
    foreign: bool = False
    """Whether the folder is in another mount namespace, or on an unmounted file system. Here,
    ``path`` may name another folder."""


def folder_of(pid: int) -> Folder | None:
    """Return the working directory of a process; None if it can't be read."""
    link = _PROC / str(pid) / "cwd"
    try:
        name = str(link.readlink())
        # The kernel appends this mark to a deleted folder, but a real name may end with it, too.
        deleted = name.endswith(_DELETED) and not Path(name).exists()
        foreign = _mounts(str(pid)) != _mounts("self") if deleted else not is_same(link, name)
    except OSError:
        return None
    return Folder(Path(name.removesuffix(_DELETED) if deleted else name), deleted, link, foreign)


def is_same(path: Path, other: Path | str) -> bool:
    """Return whether both paths lead to the same folder; False if one does not exist."""
    try:
        return path.samefile(other)
    except OSError:
        return False


def _mounts(pid: str) -> str:
    return str((_PROC / pid / "ns" / "mnt").readlink())


def _read(name: str) -> bytes:
    """Read a file in /proc. Commands do so for all processes, for which pathlib is too slow."""
    with FileIO(f"{_PROC}/{name}") as file:
        return file.readall()


def _environment(pid: int) -> bytes:
    """Return the environment of a process, from another thread if the main thread has ended.

    Raises:
        OSError: the process has ended, or belongs to another user.
    """
    try:
        return _read(f"{pid}/environ")
    except ProcessLookupError:
        for thread in os.listdir(f"{_PROC}/{pid}/task"):  # noqa: PTH208 - faster
            if int(thread) != pid:
                return _read(f"{pid}/task/{thread}/environ")
        raise
