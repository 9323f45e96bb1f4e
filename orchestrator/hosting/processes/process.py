"""Finds the processes of a cluster, and waits for processes to pause or end.

The processes of a cluster carry the id of the run in their environment (``RAFTCACHE_RUN_ID``).
"""

import os
import signal
from collections.abc import Callable, Iterator

from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.process_details import all_pids, arguments_of, variable_of
from raftcache.common.system.process_state import Process, identify, is_alive, sample, send

from ...progress import polling

JOB_VARIABLE = "RAFTCACHE_JOB"
"""Ids of the `lock` and `run` commands that started a process; empty: it may outlive them."""

Extension = Callable[[list[Process]], list[Process]]
"""Gives more time to processes that still run after SIGTERM; returns the processes to kill."""


def terminate(processes: list[Process], seconds: float) -> list[Process]:
    """Send SIGTERM to processes; return the processes that still run after ``seconds``."""
    for process in processes:
        send(process, signal.SIGCONT)  # a paused process can't handle SIGTERM
        send(process, signal.SIGTERM)
    return wait_gone(processes, seconds)


def wait_gone(processes: list[Process], seconds: float) -> list[Process]:
    """Wait until the processes have ended; return the survivors after ``seconds``."""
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
    for pid in all_pids():
        if (run_id := variable_of(pid, RUN_ID_VARIABLE)) is not None:
            yield pid, os.fsencode(run_id).decode("ascii", "replace")


def children_of(parents: list[Process]) -> list[Process]:
    """Return the running child processes of these processes."""
    parent_pids = {parent.pid for parent in parents}
    return [
        Process(pid, seen.created)
        for pid in all_pids()
        if (seen := sample(pid)) and seen.parent_pid in parent_pids and not seen.zombie
    ]


def command_line(pid: int) -> str:
    """Return the command line of a process for a message; empty if it can't be read."""
    return " ".join(" ".join(arguments_of(pid)).split())
