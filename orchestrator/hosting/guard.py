"""The checks before a command starts or stops nodes, or deletes or moves their data.

- A command acts only on the cluster that the user has named. Each load of the state checks that.
- If a process or a folder can't be inspected, no command assumes that it is absent.
- A node is not stopped on purpose while its memory has the only copy of the data.
- A scenario does not kill or stop a node if that could lose data that is only in memory.
- Without ``--wipe``, a file is deleted only if it has the id of the cluster that was given up.

The caller holds the lock. It runs the checks after any prompt or wait, during which the cluster may
have changed.
"""

import os
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from raftcache.storage.identity import IDENTITY_NAME

from ..display import from_here, shell_word
from ..errors import BadConfiguration
from ..progress import polling
from .access import observe_once
from .folder.data_folders import cluster_id_in, files_below, is_in_use, node_folders, stored_files
from .folder.own_file import require_own_file
from .folder.paths import Paths, access_denied
from .folder.state import MEMORY, ClusterState, load_if_intact
from .last_copy import LastCopies, OnlyCopy
from .processes.process import Extension, processes_of_run
from .processes.runs import HiddenRun
from .supervision.supervisor import Supervisor

ENDING_SECONDS = 3.0
"""How long to wait for an unknown process to unlock a data folder.

It may be a node that is exiting, and has already lost the environment that identifies it.
"""
_POLL_SECONDS = 0.05


def require_disposable(
    paths: Paths, folders: Sequence[Path] = (), *, run_id: str = "", only_of: str = ""
) -> None:
    """Check that the folders of the nodes may be deleted or moved.

    Args:
        paths: the cluster.
        folders: the folders to check; by default all, including the kept folders.
        run_id: the run that the caller will stop first. Without it, no node may run.
        only_of: the id of the only cluster whose files may be there.

    Raises:
        BadConfiguration: the data may be of another cluster, or a folder can't be inspected.
        HiddenRun: an unknown process uses a folder.
    """
    state = load_if_intact(paths)
    folders = folders or node_folders(paths.nodes)
    files = [file for folder in folders for file in files_below(folder)]
    if files and state is None:
        require_own_file(paths, None)
    if state and state.folder and os.path.lexists(Path(state.folder, paths.cluster_json.name)):
        _require_unshared(paths, folders, Paths(Path(state.folder), None))
    for folder in {file.parent for file in files}:
        if not os.access(folder, os.W_OK):
            raise access_denied(folder)
    require_visible(paths, run_id)
    for folder in folders:
        if only_of and not _has_only_data_of(folder, only_of):
            raise BadConfiguration(
                f"{folder} has data that may be of another cluster",
                nothing_was="deleted",
                hint="move that folder away to keep it, or add --wipe to delete it",
            )


def require_visible(paths: Paths, run_id: str) -> None:
    """Raise HiddenRun if supervisord can't be inspected, or an unknown node uses a folder."""
    Supervisor(paths).is_running()
    for _ in polling(ENDING_SECONDS, _POLL_SECONDS):
        # In this order, because the test of a lock would fail a node that is starting.
        locked_folders = filter(is_in_use, paths.nodes.glob("*"))
        if processes_of_run(run_id) or not (used := next(locked_folders, None)):
            return
    raise HiddenRun(
        f"{used} is in use by a process that can't be identified from here",
        nothing_was="done",
        hint="run the command as the user, in the container and in the folder of that cluster",
    )


def require_stoppable(
    paths: Paths,
    state: ClusterState,
    names: Collection[str],
    notify: Callable[[str], None] = lambda _: None,
    outcome: str = "nothing was stopped",
) -> Extension:
    """Make sure that stopping these nodes loses no data.

    A node whose files were deleted is first asked to write its data to disk again. Call the
    returned function between SIGTERM and SIGKILL: it waits for nodes that are still writing.

    Raises:
        OnlyCopy: a node can't store its data, and too few other nodes have it. The message begins
            with ``outcome``.
    """
    copies = LastCopies(paths, state, names, notify)
    copies.save(outcome)
    return copies.await_saved


def require_expendable(paths: Paths, state: ClusterState, names: Collection[str]) -> None:
    """Check that the data survives if a scenario kills or stops these nodes.

    Raises:
        OnlyCopy: it may not.
    """
    if state.durability != MEMORY:
        require_stoppable(paths, state, names, outcome="the data could be lost")
        return
    statuses = observe_once(paths, state).reported
    others = [statuses[name] for name in state.voters() if name in statuses and name not in names]
    if sum(status.role != "joining" and not status.joins for status in others) < state.quorum():
        raise OnlyCopy("the data could be lost: too few other nodes have it (durability: memory)")


def _require_unshared(paths: Paths, folders: Sequence[Path], original: Paths) -> None:
    """Refuse the links of a copied state folder that lead to the data of its original."""
    if os.path.realpath(original.state) == os.path.realpath(paths.state):
        return
    for link in filter(Path.is_symlink, (paths.nodes, *folders)):
        disk = os.path.realpath(link)
        if disk == os.path.realpath(original.state / link.relative_to(paths.state)):
            raise BadConfiguration(
                f"{disk} also has the data of the cluster in {original.state}",
                nothing_was="deleted",
                hint=f"rm {shell_word(from_here(link))}   removes only the link of this copy",
            )


def _has_only_data_of(folder: Path, cluster_id: str) -> bool:
    """Return whether every segment and snapshot in a folder is provably of this cluster."""
    files = [file for file in stored_files(folder) if file.name != IDENTITY_NAME]
    return all(cluster_id_in(file) == cluster_id for file in files)
