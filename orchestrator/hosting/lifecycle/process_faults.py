"""Records kills, stops and pauses in the fault list, and restores processes when faults end.

Several faults can apply to one process. A kill or a stop takes precedence over a pause, and the
process runs again when its last fault has ended. The list is changed before the process gets a
signal. On a full disk, a fault is injected without being recorded.
"""

import signal
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from raftcache.common.system.process_details import arguments_of
from raftcache.common.system.process_state import Process, identify, is_alive, sample, send

from ...admin.cluster import PAUSED, UP
from ...admin.faults import FaultList, ProcessFault
from ...errors import PortInUse, TryAgain
from ...files import DiskFull
from ...progress import polling
from ..access import describe_used_ports, observe_once, require_running
from ..config.spec import GATEWAY
from ..folder.fault_file import FaultFile, update_faults
from ..folder.fault_log import log_fault
from ..folder.paths import Paths
from ..folder.state import load_existing, locked, save_if_possible
from ..processes.process import wait_paused
from ..supervision.supervisor import Supervisor

_SIGNAL_SECONDS = 2.0


class Restored(NamedTuple):
    """What has happened to processes when faults have ended."""

    at_ms: float
    """When the first process was started or continued, on CLOCK_MONOTONIC."""
    states: dict[str, str]
    """The state of each process: ``up``, unless another fault keeps it down or paused."""
    started: list[str]
    resumed: list[str]
    """The processes that were paused, and run again."""


def accepts_fault(paths: Paths, name: str, state: str) -> bool:
    """Return whether a node or the gateway can be killed, stopped or paused, as ``state`` says.

    Normally, it must have a process. There are two exceptions:

    - Another fault keeps it down. The new fault is accepted, because it may last longer.
    - It has crashed, and supervisord is about to restart it. A kill or a stop prevents that.
    """
    supervisor = Supervisor(paths)
    child = supervisor.gateway() if name == GATEWAY else supervisor.children().get(name)
    if child is None:
        return False
    if child.has_process or FaultFile(paths).faults.process_state(name) != UP:
        return True
    return child.state == "BACKOFF" and state != PAUSED


def add_process_fault(paths: Paths, fault: ProcessFault) -> None:
    """Add a fault to the fault list.

    If one of its processes runs although the list has an earlier fault for it, that entry is
    outdated, and is removed.
    """
    with update_faults(paths) as file, suppress(DiskFull):
        listed = [name for name in fault.names if file.faults.process_state(name) != UP]
        processes = find_processes(Supervisor(paths), listed) if listed else {}
        running = [name for name, process in processes.items() if not _is_paused(process)]
        file.save(file.faults.repaired(running).with_process_fault(fault))


def restore_processes(
    paths: Paths,
    names: Sequence[str],
    change: Callable[[FaultList], FaultList],
    *,
    may_start: bool,
) -> Restored:
    """Remove faults from the fault list with ``change``, and start or resume these processes.

    A process stays down or paused if a remaining fault applies to it. This does not wait for the
    lock of the cluster, nor until the nodes are ready.

    Raises:
        NoCluster: the cluster does not run.
        PortInUse: a process can't be started.
    """
    supervisor = Supervisor(paths)
    if not supervisor.is_running():
        require_running(paths, observe_once(paths, load_existing(paths)))
    if may_start:
        supervisor.await_stopped()
    with update_faults(paths) as file:
        file.save(change(file.faults))
        known = [name for name in names if name in {*file.faults.nodes, GATEWAY}]
        states = {name: file.faults.process_state(name) for name in known}
        restored = _apply_states(paths, states, may_start=may_start)
    if restored.started or restored.resumed:
        _store_wanted(paths, known)
    return restored


def find_processes(supervisor: Supervisor, names: Collection[str]) -> dict[str, Process]:
    """Return the processes of these nodes or of the gateway, if they have any."""
    children = {
        **supervisor.children(),
        GATEWAY: supervisor.gateway() if GATEWAY in names else None,
    }
    found = {name: identify(child.pid) for name in names if (child := children.get(name))}
    return {name: process for name, process in found.items() if process is not None}


def _apply_states(paths: Paths, states: dict[str, str], *, may_start: bool) -> Restored:
    supervisor = Supervisor(paths)
    alive = [name for name, state in states.items() if state in {UP, PAUSED}]
    processes = find_processes(supervisor, alive)
    started = [name for name in alive if may_start and name not in processes]
    if started and (taken := describe_used_ports(load_existing(paths), started)):
        raise PortInUse("\n".join(taken), hint="end that program first")
    at_ms = time.monotonic_ns() // 1_000_000
    resumed = [name for name in processes if states[name] == UP and _is_paused(processes[name])]
    for name, process in processes.items():
        if states[name] == UP:  # An earlier SIGSTOP may not have taken effect yet.
            send(process, signal.SIGCONT)
    for name in started:
        supervisor.start_program(name)
    if started:
        processes = find_processes(supervisor, alive)
    pause_processes(paths, {name: one for name, one in processes.items() if states[name] == PAUSED})
    return Restored(at_ms, states, started, resumed)


def pause_processes(paths: Paths, processes: Mapping[str, Process]) -> None:
    """Send SIGSTOP to processes, and wait until they are paused.

    If supervisord has only just forked a process, this first waits for its ``exec``.
    """
    for name, process in processes.items():
        for _ in polling(_SIGNAL_SECONDS, 0.001):
            if f"{name}.json" in arguments_of(process.pid) or not is_alive(process):
                break
        was_running = not _is_paused(process)
        if send(process, signal.SIGSTOP) and was_running:
            log_fault(paths, "paused", [name], "was paused by a command")
    wait_paused(list(processes.values()), _SIGNAL_SECONDS)


def _is_paused(process: Process) -> bool:
    seen = sample(process.pid)
    return seen is not None and seen.paused


def _store_wanted(paths: Paths, names: Collection[str]) -> None:
    """Record in cluster.json whether these nodes should be up, killed, stopped or paused.

    This is skipped if another command holds the lock: the record only explains why a node is down.
    """
    with suppress(TryAgain), locked(paths, "undo", seconds=0.0):
        state = load_existing(paths)
        faults = FaultFile(paths).faults
        for node in state.nodes:
            if node.name in names:
                node.wanted = faults.process_state(node.name)
        save_if_possible(paths, state)
