"""`down`: stops all nodes, then supervisord, and checks that nothing is left."""

import contextlib
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.process_details import all_pids, arguments_of, variable_of
from raftcache.common.system.process_state import Process, send
from raftcache.common.system.unix_sockets import accepts_connections
from raftcache.common.text.program import PROGRAM

from ...admin.cluster import UP
from ...display import from_here
from ...errors import NoCluster, TryAgain
from ..config import STATE_NAME
from ..config.spec import GATEWAY
from ..folder.data_folders import delete_all, has_files, node_folders
from ..folder.deleted_folder import has_data_on_disk
from ..folder.own_file import require_own_file
from ..folder.paths import Paths
from ..folder.state import (
    MEMORY,
    ClusterState,
    load,
    load_existing,
    load_if_intact,
    locked,
    save_if_possible,
)
from ..guard import require_disposable, require_stoppable, require_visible
from ..last_copy import OnlyCopy
from ..processes.ports import is_free, is_used_by_others, owner_of
from ..processes.process import Extension, command_line, processes_of_run, terminate, wait_gone
from ..processes.runs import Run, belongs_to, find_runs, run_in
from ..supervision.schedulers import await_schedulers
from ..supervision.supervisor import Supervisor
from .final_snapshots import take_final_snapshots
from .link_rules import heal_disks, log_end_of_faults

GRACE_SECONDS = 5.0
"""Time for a node to transfer the leadership, sync its log and end, before it gets SIGKILL."""
GATEWAY_STOP_SECONDS = 5.0
"""Time for the gateway to drain and end, once no scheduler delays it."""
DYING_SECONDS = 10.0
"""Time for killed processes to release their ports, on a busy host."""
_WIPED_GATEWAY_SECONDS = 0.5
"""A wipe deletes all jobs, so it does not wait for the gateway to drain."""
_POLL_SECONDS = 0.05
MEMORY_WARNING = "warning: durability: memory keeps nothing: all data is lost when the nodes stop"


class Leftovers(msgspec.Struct, frozen=True):
    """What is left of a run; all lists are empty after a clean stop."""

    processes: list[str]
    ports: list[str]
    sockets: list[str]

    @property
    def found(self) -> list[str]:
        """All leftovers, a line each."""
        return [*self.processes, *self.ports, *self.sockets]


class StopResult(msgspec.Struct, frozen=True):
    """The result of `down`."""

    stopped: int
    """Number of nodes that ended after SIGTERM."""
    killed: int
    """Number of nodes that needed SIGKILL."""
    leftovers: Leftovers
    seconds: float
    """How long the stop took."""
    wiped: bool
    deleted: str = ""
    """Names the cluster and the folders that were wiped, or says that there was no cluster."""


def stop_cluster(
    paths: Paths,
    *,
    wipe: bool = False,
    at_once: bool = False,
    force: bool = False,
    notify: Callable[[str], None] = lambda _: None,
) -> StopResult:
    """Stop the cluster, check that nothing is left, and with ``wipe`` delete its data.

    This also works after supervisord or an earlier `down` was killed. With ``at_once``, the nodes
    take no snapshot to shorten their next start. ``force`` and ``wipe`` wait for no job scheduler.

    Raises:
        NoCluster: there is no cluster in this folder. A wipe accepts that, unless data is left, or
            the folder was named and does not exist.
        OnlyCopy: the data is only in memory, although it should be on disk.
        SchedulerBlocked: due jobs would be lost, so nothing was stopped.
    """
    run = run_in(paths.run)
    if run is not None and run.deleted and not paths.cluster_json.exists():
        state = load(paths)
        require_own_file(paths, state)
        _warn_of_loss(run, state, notify)
        return _end_out_of_reach(run)
    # A wipe also deletes a cluster whose creation has failed.
    load_cluster = load if wipe else load_existing
    if load_cluster(paths) is None and not paths.lock.is_file():  # Locking would create that file.
        return _confirm_absence(paths)
    with locked(paths, "down"):
        if (state := load_cluster(paths)) is None:
            return _confirm_absence(paths)
        return end_run(paths, state, wipe=wipe, at_once=at_once, force=force, notify=notify)


def _confirm_absence(paths: Paths) -> StopResult:
    """Return the result of a wipe that has found no cluster, with any processes that are left.

    Raises:
        NoCluster: data is left, or the state folder may be misspelt or on a missing disk.
    """
    absent = f"there is no cluster in {from_here(paths.state)}"
    is_default = paths.file is not None and paths.state == paths.file.with_name(STATE_NAME)
    must_exist = not is_default or paths.is_named_by_state or paths.state.is_symlink()
    if must_exist and not paths.state.is_dir():
        raise NoCluster(f"{absent}: that folder does not exist", hint="check its path")
    require_visible(paths, "")
    for folder in (paths.nodes, paths.state / "discarded"):
        if has_files(folder):
            raise NoCluster(
                f"{absent}, but data is left in {from_here(folder)}",
                hint=f"{PROGRAM} up --wipe && {PROGRAM} down --wipe   deletes it",
            )
    processes = [
        f"pid {pid}: {command_line(pid)}"
        for pid in all_pids()
        if belongs_to(pid, paths.run) and variable_of(pid, RUN_ID_VARIABLE)
    ]
    return StopResult(
        stopped=0,
        killed=0,
        leftovers=Leftovers(processes=processes, ports=[], sockets=[]),
        seconds=0.0,
        wiped=False,
        deleted=f"{absent}, so nothing was deleted",
    )


def stop_run(run_id: str, notify: Callable[[str], None] = lambda _: None) -> StopResult:
    """Stop the running cluster with this run id, in any folder.

    Raises:
        NoCluster: there is none.
    """
    run = next((run for run in find_runs() if run.run_id == run_id), None)
    if run is None:
        raise NoCluster(f"no running cluster has the id {run_id!r}", hint=f"{PROGRAM} ps --all")
    paths = Paths(run.state, None)
    is_elsewhere = run.foreign or run_in(paths.run) != run
    state = None if is_elsewhere else load_if_intact(paths)
    if is_elsewhere or (run.deleted and state is None):
        _warn_of_loss(run, None, notify)
        return _end_out_of_reach(run)
    if state is not None and state.durability == MEMORY and not run.deleted:
        notify(MEMORY_WARNING)
    return stop_cluster(paths, notify=notify)


def _warn_of_loss(run: Run, state: ClusterState | None, notify: Callable[[str], None]) -> None:
    """Say if the stop discards data, because the folder of the run is given up."""
    if run.deleted and not (state and has_data_on_disk(Paths(run.state, None), state)):
        notify(
            f"warning: the files in {run.state} were deleted while the nodes ran, so the data in "
            "their memory is discarded; a copy of that folder may lack the latest writes"
        )


def _end_out_of_reach(run: Run) -> StopResult:
    """Stop a run whose folder is not accessible, so that nothing can be locked or saved."""
    started = time.monotonic()
    nodes, stubborn = _end_processes(run.run_id, run, list if run.deleted else _refuse_to_kill)
    return StopResult(
        stopped=nodes - stubborn,
        killed=stubborn,
        leftovers=Leftovers(processes=_describe_processes(run.run_id), ports=[], sockets=[]),
        seconds=time.monotonic() - started,
        wiped=False,
    )


def _refuse_to_kill(nodes: list[Process]) -> list[Process]:
    if nodes:
        raise OnlyCopy(
            "some nodes still run; they may be storing their data, and can't be asked from here",
            hint="repeat the command, or run `down` where the cluster was started\n"
            f"kill -9 {' '.join(str(node.pid) for node in nodes)}   gives up what is in memory",
        )
    return nodes


def end_run(
    paths: Paths,
    state: ClusterState,
    *,
    wipe: bool,
    at_once: bool = False,
    force: bool = False,
    is_memory_needed: bool = True,
    notify: Callable[[str], None] = lambda _: None,
) -> StopResult:
    """Stop the cluster as `down` does; the caller holds the lock."""
    started = time.monotonic()
    run = run_in(paths.run)
    if run is not None:
        state.run_id = run.run_id  # cluster.json may be outdated
    else:
        require_visible(paths, state.run_id)
    if wipe:
        require_disposable(paths, run_id=state.run_id)
    deleted = describe_wipe(paths, state) if wipe else ""
    await_due_jobs = (lambda _: None) if wipe or force else await_schedulers
    await_due_jobs(paths)
    heal_disks(paths)
    extend: Extension = list
    if run is not None and is_memory_needed and not wipe:
        _warn_of_loss(run, state, notify)
        if not run.deleted:
            names = [node.name for node in state.nodes]
            if not at_once:
                take_final_snapshots(paths, state, names, notify)
            extend = require_stoppable(paths, state, names, notify)
    supervisor = Supervisor(paths)
    if wipe:
        _end_gateway(state.run_id, _WIPED_GATEWAY_SECONDS)
    await_due_jobs(paths)  # More jobs may have fallen due during the snapshots.
    try:
        nodes, stubborn = _end_processes(state.run_id, run, extend, supervisor.shutdown)
    except OnlyCopy:
        _start_again(supervisor, state)
        raise
    _remove_sockets(paths)
    leftovers = _await_no_leftovers(paths, state)
    if not leftovers.found and paths.state.is_dir():
        paths.password.unlink(missing_ok=True)
        log_end_of_faults(paths)
        state.run_id = ""
        state.supervisor = None
        save_if_possible(paths, state)
        if wipe:
            delete_data(paths)
    return StopResult(
        stopped=nodes - stubborn,
        killed=stubborn,
        leftovers=leftovers,
        seconds=time.monotonic() - started,
        wiped=wipe and not leftovers.found,
        deleted=deleted,
    )


def _start_again(supervisor: Supervisor, state: ClusterState) -> None:
    """Undo a stop that was refused late, because a node has noticed its loss only after SIGTERM."""
    names = [node.name for node in state.nodes if node.wanted == UP]
    with contextlib.suppress(TryAgain):
        for name in [*names, GATEWAY] if state.has_gateway else names:
            supervisor.start_program(name)


def _end_processes(
    run_id: str, run: Run | None, extend: Extension, shutdown: Callable[[], None] = lambda: None
) -> tuple[int, int]:
    """End all processes of a run; return the number of nodes, and how many needed SIGKILL."""
    _end_gateway(run_id, GATEWAY_STOP_SECONDS)  # First, because its drain needs the nodes.
    nodes = processes_running(run_id, "raftcache.node")
    stubborn = _end(nodes, extend)
    shutdown()
    if run is not None:
        _end([run.supervisor])
    kill_leftovers(run_id)
    return len(nodes), stubborn


def _end_gateway(run_id: str, seconds: float) -> None:
    _end(processes_running(run_id, "raftcache.gateway"), seconds=seconds)


def _end(processes: list[Process], extend: Extension = list, seconds: float = GRACE_SECONDS) -> int:
    """Stop processes by SIGTERM; return how many needed SIGKILL."""
    stubborn = extend(terminate(processes, seconds))
    for process in stubborn:
        send(process, signal.SIGKILL)
    return len(stubborn)


def kill_leftovers(run_id: str) -> int:
    """Kill all processes with this run id; return their number."""
    count = 0
    for _ in range(3):  # the first look may miss a process that is just being forked
        left = processes_of_run(run_id)
        if not left:
            break
        count += len(left)
        for process in left:
            send(process, signal.SIGKILL)
        wait_gone(left, 2.0)
    return count


def describe_wipe(paths: Paths, state: ClusterState | None) -> str:
    """Return the message that says what a wipe has deleted; call this before the wipe."""
    return f"{describe_data(paths, state)}: its data and logs are deleted"


def describe_data(paths: Paths, state: ClusterState | None) -> str:
    """Return the name of the cluster, with all the folders that have its data."""
    folders = (paths.nodes, *node_folders(paths.nodes))
    places = [paths.state, *(folder.resolve() for folder in folders if folder.is_symlink())]
    name = f"the cluster '{state.cluster}'" if state and state.cluster else "the old cluster"
    return f"{name} in {', '.join(map(from_here, places))}"


def delete_data(paths: Paths, *, only_of: str = "") -> None:
    """Delete the data, logs and state of the cluster, but not the lock, which the caller holds.

    Raises:
        OrchestratorError: :func:`require_disposable` has refused, so nothing was deleted.
    """
    require_disposable(paths, only_of=only_of)
    _remove_sockets(paths)
    names = [folder.name.partition(".")[0] for folder in node_folders(paths.nodes)]
    # In this order, an interruption leaves either the whole cluster or nothing that looks like one.
    paths.cluster_json.unlink(missing_ok=True)
    paths.token.unlink(missing_ok=True)
    delete_all(paths.nodes)
    delete_run_files(paths, names)


def delete_run_files(paths: Paths, nodes: list[str]) -> None:
    """Delete settings and logs. A folder that ``--state`` has named may have other logs, too."""
    shutil.rmtree(paths.run, ignore_errors=True)
    own = {*nodes, GATEWAY, paths.supervisor_log.stem, paths.defects.stem}
    is_dedicated = paths.state.name == STATE_NAME and not paths.logs.is_symlink()
    for file in paths.logs.glob("*"):
        if is_dedicated or file.name.partition(".")[0] in own:
            with contextlib.suppress(OSError):
                file.unlink()
    with contextlib.suppress(OSError):
        paths.logs.rmdir()


def _await_no_leftovers(paths: Paths, state: ClusterState) -> Leftovers:
    """Wait until nothing is left; return what is left after :data:`DYING_SECONDS`.

    An ending process loses its environment, which identifies it, before it releases its ports.
    """
    deadline = time.monotonic() + DYING_SECONDS
    while (leftovers := _find_leftovers(paths, state)).found and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        kill_leftovers(state.run_id)
        _remove_sockets(paths)
    return leftovers


def _find_leftovers(paths: Paths, state: ClusterState) -> Leftovers:
    """Look for processes, ports and sockets of the cluster's last run."""
    return Leftovers(
        processes=_describe_processes(state.run_id),
        ports=[
            f"port {port} ({node}, {what}): {owner_of(port)}"
            for node, what, port in state.ports()
            if not is_free(state.host, port) and not is_used_by_others(port, paths.run)
        ],
        sockets=[f"socket {path}" for path in _own_sockets(paths)],
    )


def _describe_processes(run_id: str) -> list[str]:
    found = processes_of_run(run_id)
    return [f"pid {process.pid}: {command_line(process.pid)}" for process in found]


def _own_sockets(paths: Paths) -> list[Path]:
    """Return the sockets of an ended run. A copied folder names the original's sockets in /tmp."""
    is_shared = paths.sockets != paths.run and accepts_connections(paths.supervisor_socket)
    return [] if is_shared else paths.socket_files()


def _remove_sockets(paths: Paths) -> None:
    for path in _own_sockets(paths):
        path.unlink(missing_ok=True)
    if paths.sockets != paths.run:
        with contextlib.suppress(OSError):  # not empty: then `_find_leftovers` reports it
            paths.sockets.rmdir()


def processes_running(run_id: str, module: str) -> list[Process]:
    """Return the processes of a run that run this module."""
    return [process for process in processes_of_run(run_id) if module in arguments_of(process.pid)]
