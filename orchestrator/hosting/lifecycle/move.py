"""Moves a stopped cluster to other addresses.

The addresses are in the log and in every snapshot, so a move makes a new cluster with the same
data:

1. Build the new data folders in ``Paths.moving``, and save a copy of the old cluster.json there.
2. Exchange the old data folders for the new folders.
3. Save the new cluster.json, which commits the move.

:func:`repair_move` undoes a move that was interrupted before step 3, and completes any other move.
Both versions of cluster.json have ``bootstrapped`` set, so no command creates empty data folders
during the exchange.

The caller holds the lock, no process runs, and the durability is not ``memory``.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from raftcache.common.formats.incidents import is_still_damaged
from raftcache.common.system.host import kernel_boot_id
from raftcache.common.text.program import PROGRAM
from raftcache.errors import RaftCacheError
from raftcache.storage.clock_file import ClockFile, ClockRecord
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import IDENTITY_NAME
from raftcache.storage.salvage import Directory, Salvage, salvage

from ...display import from_here
from ...errors import BadConfiguration, OrchestratorError
from ...files import make_folder, sync_folder
from ...progress import ProgressNotes
from ...units import format_size
from ..config.spec import PORT_BAND, SEGMENTS_PER_NODE, Spec
from ..folder.data_folders import cluster_id_in, delete_folder, files_below
from ..folder.offline_export import ClusterData, open_snapshot, present_time_ms, replay
from ..folder.paths import Paths
from ..folder.state import NODE_NUMBERS, ClusterState, load_existing, load_if_intact, save
from ..guard import require_disposable
from .new_cluster import bootstrap_nodes

_KEPT_PREFIX = "all.moved-"
_FAILURES = (OSError, RaftCacheError, OrchestratorError)


class DamagedFolder(BadConfiguration):
    """The folders of the nodes are not fit for a move, and nothing was changed."""


class LostMajority(DamagedFolder):
    """So many folders are damaged that only a recovery can read the data."""


def move_obstacle(paths: Paths, state: ClusterState, *, is_copy: bool = False) -> str:
    """Return what prevents a move, without reading any data; empty if nothing does.

    A node with a custom name or peer port normally prevents a move. With ``is_copy`` it does not,
    because a copied cluster must give up all ports of its original anyway. A copy may also lack
    the folders of a minority, because it can't start at its old ports to replace them.
    """
    if state.change is not None or len(state.voters()) < len(state.nodes):
        return "a change of members is not finished"
    if state.restoring or paths.recovery_snapshot.exists():
        return "a restore or a recovery was interrupted, so some nodes have no data"
    missing = _without_files(paths, state.voters()) if is_copy else []
    may_be_missing = 2 * len(missing) < len(state.nodes)
    for node in state.nodes:
        folder = paths.data(node.name)
        if folder.is_symlink() or os.path.ismount(folder):
            return f"{from_here(folder)} is a link or a volume, which a move would lose"
        if may_be_missing and node.name in missing:
            continue
        if not seems_intact(paths, state, node.name):
            return f"the folder of {node.name} is missing or damaged"
    ports = {(name, purpose): port for name, purpose, port in state.ports()}
    for name in [] if is_copy else state.voters():
        if name not in NODE_NUMBERS or ports[name, "peers"] != ports[name, "clients"] + PORT_BAND:
            return f"the node {name} has a name or a peer port of its own"
    return ""


def seems_intact(paths: Paths, state: ClusterState, name: str) -> bool:
    """Return whether a node has its folder, and has reported no damage. No data is read."""
    is_own = cluster_id_in(paths.data(name) / IDENTITY_NAME) == state.cluster_id
    return is_own and not is_still_damaged(paths.log(name), paths.data(name))


def move_cluster(
    paths: Paths, old: ClusterState, new: ClusterState, spec: Spec, notify: Callable[[str], None]
) -> None:
    """Move the data from the addresses in ``old`` to the addresses in ``new``.

    ``new`` gets a new cluster id, and is saved as cluster.json. The old data folders are kept until
    :func:`end_move`.

    Raises:
        DamagedFolder: nothing was changed.
        BadConfiguration: the file system refused, and the cluster keeps its old addresses.
    """
    assert not is_move_interrupted(paths), "the caller repairs an earlier move first"
    require_disposable(paths, [paths.data(name) for name in old.voters()])
    notes = ProgressNotes(notify)
    try:
        found = _read_folders(paths, old, notes)
        new.renew()
        _build_folders(paths, new, spec, found, notes)
        save(_kept(paths), load_existing(paths))
        for name in old.voters():
            make_folder(paths.data(name))  # A copy may lack it.
            _move_folder(name, paths, _kept(paths))
            _move_folder(name, _staged(paths), paths)
        new.bootstrapped, new.folder = True, str(paths.state)
        save(paths, new)
        _complete(paths, new)
    except DamagedFolder:
        raise
    except _FAILURES as error:
        with suppress(*_FAILURES):  # The next `up` tries again.
            _undo(paths)
        raise BadConfiguration(
            f"the move to other addresses has failed, and no data is lost: {error}",
            hint=f"correct that, or undo the edit of {paths.file_name}; then:  {PROGRAM} up",
        ) from error


def is_move_interrupted(paths: Paths) -> bool:
    """Return whether :func:`repair_move` must run before the folders of the nodes are used."""
    return paths.moving.exists()


def repair_move(paths: Paths, notify: Callable[[str], None]) -> None:
    """Complete an interrupted move if it was committed, and otherwise undo it."""
    if not is_move_interrupted(paths):
        return
    require_disposable(paths, [paths.moving])
    old, state = _stored_state(_kept(paths)), load_if_intact(paths)
    # If cluster.json was lost, a single exchanged folder can give the rebuilt state the new id.
    is_exchanged = not any(_staged(paths).nodes.glob("*"))
    if old and state and state.cluster_id != old.cluster_id and is_exchanged:
        _complete(paths, state)
        notify("an interrupted move to other addresses was completed")
    else:
        _undo(paths)
        notify("an interrupted move to other addresses was undone")


def end_move(paths: Paths) -> None:
    """Delete the old folders of all completed moves, once the cluster is ready."""
    for folder in paths.nodes.glob(f"{_KEPT_PREFIX}*"):
        delete_folder(folder)


def _kept(paths: Paths) -> Paths:
    """Return where a move puts the old state and the old folders."""
    return Paths(paths.moving, None)


def _staged(paths: Paths) -> Paths:
    """Return where a move builds the new folders."""
    return Paths(paths.moving / "new", None)


def _stored_state(paths: Paths) -> ClusterState | None:
    """Return cluster.json as it was written, without the corrections of ``load``."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        return msgspec.json.decode(paths.cluster_json.read_bytes(), type=ClusterState)
    return None


def _read_folders(paths: Paths, state: ClusterState, notes: ProgressNotes) -> Salvage:
    """Check all folders, and return the most up-to-date log, which has every committed entry."""
    directories = {
        name: Directory(OS_FILES, str(paths.data(name)), state.cluster_id, kernel_boot_id())
        for name in state.voters()
    }
    found = salvage(directories, notes.say)
    damaged = [name for name, own in found.findings.items() if own.is_damaged or own.lacks_snapshot]
    members = {member.node_id for member in found.configuration.members}
    are_only_missing = damaged == _without_files(paths, damaged)
    if damaged and not (found.is_complete and (are_only_missing or _has_original(paths, state))):
        problem = f"the data of {', '.join(damaged)} is damaged"
    elif members != set(directories) or not found.is_complete:
        problem = "the members in the log differ from the nodes in this folder"
    else:
        return found
    has_majority = len(directories) - len(damaged) >= state.quorum()
    raise DamagedFolder(problem) if has_majority else LostMajority(problem)


def _without_files(paths: Paths, names: list[str]) -> list[str]:
    """Return the nodes whose folders are missing or empty. A link does not count as missing."""
    folders = {name: paths.data(name) for name in names}
    return [name for name, own in folders.items() if not (own.is_symlink() or files_below(own))]


def _has_original(paths: Paths, state: ClusterState) -> bool:
    """Return whether this is a copy of a cluster that is still in its recorded folder.

    Writes during the copying may have torn a folder. The original still has that data.
    """
    original = Paths(Path(state.folder or paths.state), None)
    with suppress(OSError):
        if (stored := _stored_state(original)) and stored.cluster_id == state.cluster_id:
            return not original.state.samefile(paths.state)
    return False


def _build_folders(
    paths: Paths, new: ClusterState, spec: Spec, found: Salvage, notes: ProgressNotes
) -> None:
    """Create the new data folders from the snapshot and the log in ``found``.

    Each folder gets a snapshot of the whole state machine, including its sessions and history.
    """
    staged = _staged(paths)
    make_folder(_kept(paths).nodes)
    machine = replay(found.snapshot, found.log.entries, notes)
    data = ClusterData("", machine, found.configuration, found.log.end.term)
    if machine.last_applied:
        with open_snapshot(data, new.cluster_id, paths.moving, notes) as seed:
            node_bytes = seed.size_bytes + SEGMENTS_PER_NODE * spec.segment_bytes
            _require_space(paths, len(new.nodes) * node_bytes)
            notes.say("writing the new folders of the nodes")
            bootstrap_nodes(staged, new, spec, seed, _clock_of(paths, found))
    else:
        bootstrap_nodes(staged, new, spec)


def _require_space(paths: Paths, size: int) -> None:
    if (free := OS_FILES.free_bytes(str(paths.nodes))) < size:
        raise BadConfiguration(
            f"the disk of {from_here(paths.nodes)} needs {format_size(size - free)} more free space"
        )


def _clock_of(paths: Paths, found: Salvage) -> ClockRecord | None:
    """Return the clock record that tells the new nodes how long the cluster was stopped.

    Only nodes with a complete log are considered, because the record of a lagging node may be
    outdated. The record that gives the earliest time is chosen, so that no key expires too soon.
    """
    records = {}
    for name, own in found.findings.items():
        folder = str(paths.data(name))
        is_current = own.end is not None and own.end >= found.log.end
        record = own.identity and ClockFile(OS_FILES, folder, own.identity).read()
        if is_current and record:
            records[present_time_ms(folder, own.identity)] = record
    return records[min(records)] if records else None


def _move_folder(name: str, source: Paths, target: Paths) -> None:
    source.data(name).rename(target.data(name))
    sync_folder(target.nodes)
    sync_folder(source.nodes)


def _complete(paths: Paths, new: ClusterState) -> None:
    """Finish a committed move: delete the settings files, which contain the old addresses.

    The old data folders are set aside until :func:`end_move` deletes them.
    """
    for file in (*paths.run.glob("*.json"), paths.conf):
        file.unlink(missing_ok=True)
    sync_folder(paths.run)
    paths.moving.rename(paths.nodes / f"{_KEPT_PREFIX}{new.cluster_id}")
    sync_folder(paths.nodes)


def _undo(paths: Paths) -> None:
    """Put the old folders and the old state back, and delete the new folders, which never ran."""
    kept = _kept(paths)
    for folder in sorted(kept.nodes.glob("*")):
        if paths.data(folder.name).exists():
            _move_folder(folder.name, paths, _staged(paths))
        _move_folder(folder.name, kept, paths)
    if (old := _stored_state(kept)) and old != _stored_state(paths):
        save(paths, old)
    delete_folder(paths.moving)
    sync_folder(paths.nodes)
