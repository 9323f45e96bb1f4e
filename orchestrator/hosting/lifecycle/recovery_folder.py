"""The working folder of `recover`, by which an unfinished recovery is continued or undone.

Its plan lists the files that the user has agreed to replace, and has the id of the new cluster.
The recovery continues only while the nodes have no other files. Otherwise the user has put a folder
back, so the recovery is undone. Both delete only files that have the new id.
"""

import secrets
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.storage.clock_file import CLOCK_NAME
from raftcache.storage.identity import IDENTITY_NAME

from ...display import from_here
from ...errors import BadConfiguration
from ...files import format_json, replace_file, sync_folder
from ..folder.data_folders import (
    cluster_id_in,
    data_files,
    files_below,
    move_data,
    move_file,
    stored_files,
    unfinished_copy,
)
from ..folder.paths import Paths
from ..folder.state import ClusterState, load_existing, save
from ..guard import require_disposable
from ..membership.plan import archive_name
from ..processes.runs import run_in

FINDINGS_FILE = "findings.json"
_PLAN_FILE = "plan.json"

Fingerprint = tuple[str, int, int]
"""The name, size and modification time of a file."""


class RecoveryPlan(msgspec.Struct, frozen=True):
    """What a recovery stores before it changes the folder of a node."""

    old: ClusterState
    new_id: str
    files: dict[str, set[Fingerprint]]
    """The files that were read, by folder."""


def fingerprints(folder: Path) -> set[Fingerprint]:
    """Return what changes if the data in a folder is written or replaced."""
    return set(map(_fingerprint, stored_files(folder)))


def _fingerprint(file: Path) -> Fingerprint:
    found = file.lstat()
    return file.name, found.st_size, found.st_mtime_ns


def write_plan(paths: Paths, state: ClusterState, files: dict[str, set[Fingerprint]]) -> None:
    """Create the working folder with its plan."""
    work = paths.recovery_snapshot.parent
    work.mkdir(mode=0o700, exist_ok=True)
    sync_folder(paths.nodes)
    replace_file(work / _PLAN_FILE, format_json(RecoveryPlan(state, secrets.token_hex(16), files)))


def _read_plan(paths: Paths, work: Path) -> RecoveryPlan:
    try:
        return msgspec.json.decode((work / _PLAN_FILE).read_bytes(), type=RecoveryPlan)
    except (FileNotFoundError, msgspec.DecodeError):
        # No file has this id, so nothing is deleted.
        return RecoveryPlan(load_existing(paths), secrets.token_hex(16), {})


def clear_folders(paths: Paths) -> RecoveryPlan:
    """Set the old files aside, and delete the new files of an earlier attempt."""
    work = paths.recovery_snapshot.parent
    plan = _read_plan(paths, work)
    _require_movable(paths, plan)
    if _is_outdated(paths, work, plan):
        raise BadConfiguration(
            "the folders of the nodes have changed meanwhile",
            nothing_was="recovered",
            hint=f"{PROGRAM} up   starts the nodes with these folders",
        )
    for node in plan.old.nodes:
        folder = paths.data(node.name)
        _delete_new_files(folder, plan)
        if not (work / node.name).exists():
            folder.mkdir(mode=0o700, exist_ok=True)
            move_data(folder, work / node.name)
    return plan


def _require_movable(paths: Paths, plan: RecoveryPlan) -> None:
    require_disposable(paths, [paths.data(node.name) for node in plan.old.nodes])


def _cluster_ids(folder: Path) -> dict[Path, str | None]:
    """Return the files of a node, each with the id of the cluster that wrote it.

    The clock file has no id, and belongs to the identity beside it. It is listed first, so that an
    interrupted removal never leaves it without that identity.
    """
    ids = {file: cluster_id_in(file) for file in stored_files(folder)}
    clock = folder / CLOCK_NAME
    return {clock: ids.get(folder / IDENTITY_NAME), **ids} if clock.exists() else ids


def _delete_new_files(folder: Path, plan: RecoveryPlan) -> None:
    for file, cluster_id in _cluster_ids(folder).items():
        if cluster_id == plan.new_id:
            file.unlink()


def _is_outdated(paths: Paths, work: Path, plan: RecoveryPlan) -> bool:
    """Return whether a node has files that the recovery has neither read nor created."""
    for node in plan.old.nodes:
        files = stored_files(paths.data(node.name))
        present = {_fingerprint(file) for file in files if cluster_id_in(file) != plan.new_id}
        kept = work / node.name
        if present and kept.exists():
            return True
        if not (present | fingerprints(kept)) <= plan.files.get(node.name, set()):
            return True
    return False


def keep_old_folders(paths: Paths, work: Path, cluster_id: str) -> Path:
    """Give the working folder its final name, and return that."""
    kept = work.rename(paths.nodes / f"{archive_name('all', 'damaged')}-{cluster_id[:4]}")
    sync_folder(paths.nodes)
    return kept


def end_recovery(paths: Paths) -> None:
    """Delete the snapshot of `recover`, whose last step is to start the new cluster."""
    for snapshot in paths.recovered_snapshots():
        snapshot.unlink(missing_ok=True)


def undo_outdated_recovery(paths: Paths, notify: Callable[[str], None]) -> None:
    """Undo an unfinished recovery if folders were put back; the caller holds the lock."""
    work = paths.recovery_snapshot.parent
    if work.exists() and run_in(paths.run) is None:
        plan = _read_plan(paths, work)
        if not paths.recovery_snapshot.exists() or _is_outdated(paths, work, plan):
            _require_movable(paths, plan)
            for node in plan.old.nodes:
                _delete_new_files(paths.data(node.name), plan)
            _undo(paths, work, plan, notify)
    for snapshot in paths.recovered_snapshots():
        # The new cluster may have started and accepted writes, so its files are kept.
        plan = _read_plan(paths, snapshot.parent)
        ids = [cluster_id_in(paths.data(name) / IDENTITY_NAME) for name in plan.old.voters()]
        is_put_back = plan.files and ids.count(plan.old.cluster_id) >= plan.old.quorum()
        if is_put_back and run_in(paths.run) is None:
            _require_movable(paths, plan)
            _undo(paths, snapshot.parent, plan, notify)


def _undo(paths: Paths, work: Path, plan: RecoveryPlan, notify: Callable[[str], None]) -> None:
    is_redundant = bool(plan.files)
    for node in plan.old.nodes:
        folder, kept = paths.data(node.name), work / node.name
        _put_back(kept, folder, plan)
        if not plan.files.get(node.name, set()) <= fingerprints(folder) | fingerprints(kept):
            is_redundant = False
    save(paths, plan.old)
    snapshot = work / paths.recovery_snapshot.name
    with suppress(FileNotFoundError):
        if is_redundant:
            snapshot.unlink()
        else:
            snapshot.rename(work / "unused.snapshot")
    notify("an unfinished recovery was undone")
    if stored_files(work) or any(files_below(work / node.name) for node in plan.old.nodes):
        kept = keep_old_folders(paths, work, plan.new_id)
        notify(f"  the files that no node uses now are kept in {from_here(kept)}")
    else:
        shutil.rmtree(work)


def _put_back(kept: Path, folder: Path, plan: RecoveryPlan) -> None:
    """Return its old files to a node, unless the user has given it other files."""
    old_files = plan.files.get(folder.name, set())
    for file, cluster_id in _cluster_ids(folder).items() if kept.exists() else []:
        if cluster_id not in {None, plan.old.cluster_id}:
            move_file(file, kept.with_name(f"{kept.name}.new"))
    if not fingerprints(folder) <= old_files:
        return
    for source in (kept, unfinished_copy(kept)):
        for file in reversed(data_files(source)):
            move_file(file, folder)
        (source / "lock").unlink(missing_ok=True)
