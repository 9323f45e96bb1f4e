"""`down`: stops the cluster and checks that nothing is left."""

import os
from pathlib import Path

from raftcache.common.process.environment import read_variable

from ...display import counted
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, UsageError
from ...hosting.config import FILE_NAME, FILE_VARIABLE, STATE_NAME
from ...hosting.folder.own_file import OtherCluster
from ...hosting.folder.paths import PARENT_VARIABLE, Paths, working_folder
from ...hosting.lifecycle.stop import MEMORY_WARNING, StopResult, stop_cluster, stop_run
from ...hosting.lifecycle.volatile_data import stop_loses_data
from ...hosting.processes.runs import run_in
from ..command import CommandCall, argument, command, switch
from ..console import Console


@command(
    switch("--wipe", help="delete the data and logs, too"),
    argument("--run", metavar="RUN", help="stop the cluster that `ps --all` lists as RUN"),
)
def run_down(call: CommandCall) -> int:
    """Stop the cluster, and check that no process, port or socket is left.

    Exit code 1 if anything is left. The data is kept.

    While Huey or Sidekiq enqueues due jobs, the command waits. If they wait for space or a
    majority, it stops nothing, and exits with 75. `kill gateway` and --wipe force the stop.

    Examples:
        bin/cluster down
        bin/cluster down --wipe      # delete the data and logs, too
        bin/cluster down --run RUN   # a cluster that `ps --all` lists
    """
    if call.options.run is not None:
        if call.options.wipe:
            raise UsageError("--run only ends a cluster; --wipe deletes the cluster of this folder")
        return report_stop(call.console, stop_run(call.options.run, call.console.note))
    paths = _cluster_without_file(call) or call.paths
    try:
        loses_data = stop_loses_data(paths)
    except OtherCluster as error:
        if call.options.wipe or not error.may_be_edited:
            raise
        call.console.note(f"this is the cluster of {paths.state}, which no file describes")
        paths = Paths(paths.state, None)
        loses_data = stop_loses_data(paths)
    if loses_data:
        call.console.note(MEMORY_WARNING)
    stopped = stop_cluster(paths, wipe=call.options.wipe, notify=call.console.note)
    return report_stop(call.console, stopped)


def _cluster_without_file(call: CommandCall) -> Paths | None:
    """Return the cluster that is meant if its cluster.yaml is gone.

    It takes precedence over a cluster.yaml further up, which belongs to another cluster.
    """
    file = call.options.file
    state = call.options.state
    here = working_folder()
    if file is not None:
        missing = Path(os.path.abspath(file))  # noqa: PTH100 - without `..`
        folder = Path(os.path.abspath(state or missing.parent / STATE_NAME))  # noqa: PTH100
        paths = Paths(folder, missing)  # Its state says whether that was the cluster's own file.
        return paths if not missing.exists() and _has_cluster(paths) else None
    is_inherited = read_variable(FILE_VARIABLE) or read_variable(PARENT_VARIABLE)
    if state is not None or here is None or is_inherited:
        return None
    for folder in (here, *here.parents):
        if (folder / FILE_NAME).is_file():
            break
        paths = Paths(folder / STATE_NAME, None)
        if _has_cluster(paths):
            call.console.note(f"this is the cluster of {paths.state}, which has no {FILE_NAME}")
            return paths
    return None


def _has_cluster(paths: Paths) -> bool:
    return os.path.lexists(paths.cluster_json) or run_in(paths.run) is not None


def report_stop(console: Console, stopped: StopResult) -> int:
    """Print what was stopped and what is left; return the exit code."""
    left = stopped.leftovers
    count = stopped.stopped + stopped.killed
    killed = f", {stopped.killed} of them by force" if stopped.killed else ""
    did = f"{counted(count, 'node')} ended{killed}" if count else "nothing was running"
    if not left.found:
        console.say(
            f"down: {did}; no process, no port and no socket is left  ({stopped.seconds:.1f} s)"
        )
    else:
        console.say(f"NOT down: {did}, but this is left:")
        for leftover in left.found:
            console.say(f"  {leftover}")
    if stopped.deleted and not left.found:
        console.say(stopped.deleted)
    console.document(
        ok=not left.found,
        stopped=stopped.stopped,
        killed=stopped.killed,
        wiped=stopped.wiped,
        left={"processes": left.processes, "ports": left.ports, "sockets": left.sockets},
        seconds=round(stopped.seconds, 3),
    )
    return EXIT_CHECK_FAILED if left.found else EXIT_OK
