"""`recover`: rebuilds a cluster of this host whose majority is damaged.

It saves the data that is left as a snapshot, sets the old folders aside, and restores the snapshot
to a new cluster with the same nodes and addresses. Until the snapshot is complete, the old cluster
is unchanged. From then on, `up` refuses to start, and another `recover` continues the work.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftcache.alarms import snapshot_lost
from raftcache.common.formats.incidents import DIVERGED_DATA, ends_with_damage
from raftcache.common.system.host import kernel_boot_id
from raftcache.common.text.program import PROGRAM
from raftcache.errors import RaftCacheError
from raftcache.monitoring.health.diagnosis import Diagnosis, without_any_data
from raftcache.monitoring.health.observations import DAMAGED, SILENT, Observation
from raftcache.raft.configuration import server_id_of
from raftcache.status import Status
from raftcache.storage.files import OS_FILES
from raftcache.storage.salvage import Directory, Salvage, salvage

from ...admin.observe.view import ClusterView, NodeView
from ...admin.snapshots import save_backup, saving
from ...errors import BadConfiguration, CheckFailed, OrchestratorError, UsageError
from ...files import format_json, replace_file, sync_folder, temporary_folder
from ...progress import ProgressNotes, polling
from ..access import observe_once
from ..config.cluster_file import read_spec
from ..config.spec import Spec
from ..folder.data_folders import data_files, move_data
from ..folder.offline_export import ClusterData, replay, snapshot_stream
from ..folder.paths import Paths
from ..folder.state import ClusterState, load_existing, locked, save
from ..membership.plan import archive_name
from .differences import require_same_identity
from .new_cluster import bootstrap_nodes, require_file
from .snapshots import load_seed, save_snapshot
from .start import StartResult, end_recovery, start_cluster
from .stop import end_run
from .volatile_data import MEMORY, require_same_durability

SILENCE_SECONDS = 10.0
"""How long a node that starts may take to answer, or to refuse its data."""
_POLL_SECONDS = 0.1
_FINDINGS_FILE = "findings.json"
_REPEAT = f"{PROGRAM} recover   continues, once the cause is corrected"

Notify = Callable[[str], None]


class Rebuilt(NamedTuple):
    """The result of `recover`."""

    kept: Path
    """The folder with the old folders of the nodes."""
    findings: dict[str, Any]
    """What the old folders had, also if an interrupted command has read them."""
    started: StartResult


def recover_cluster(paths: Paths, confirm: Callable[[Salvage], None], notify: Notify) -> Rebuilt:
    """Rebuild and start the cluster. First, ``confirm`` may refuse by raising an error.

    Raises:
        UsageError: other commands can repair the cluster, or its data was in memory.
        CheckFailed: no data is left, or it can't be read.
        OrchestratorError: a later step has failed, and another call continues.
    """
    spec = read_spec(require_file(paths)).spec
    load_existing(paths)  # the lock file needs the folder
    with locked(paths, "recover"):
        state = load_existing(paths)
        state.cluster = state.cluster or spec.cluster  # "" after cluster.json was rebuilt
        require_same_identity(state, spec)
        require_same_durability(state, spec, alive=False)
        if paths.recovery_snapshot.exists() or paths.recovered_snapshots():
            notify("an earlier recovery was interrupted, and is continued")
        else:
            found = _examine(paths, state, notify)
            confirm(found)
            _save_data(paths, state, found, ProgressNotes(notify))
        if paths.recovery_snapshot.exists():
            _restore(paths, state, spec, notify)
        kept = max(paths.recovered_snapshots()).parent
        findings = msgspec.json.decode((kept / _FINDINGS_FILE).read_bytes())
    try:
        return Rebuilt(kept, findings, start_cluster(paths, slow=state.slow, notify=notify))
    except OrchestratorError as error:
        end_recovery(paths)
        error.message = f"the cluster was rebuilt, but `up` has failed: {error.message}"
        raise


def _examine(paths: Paths, state: ClusterState, notify: Notify) -> Salvage:
    """Return the data that is left, if only a new cluster helps."""
    for _ in polling(SILENCE_SECONDS, _POLL_SECONDS):
        view = observe_once(paths, state)
        if view.leader or all(node.state != SILENT for node in view.nodes):
            break
    health = view.assess()
    hint = "\n".join(health.advice)
    if health.leader:
        raise UsageError(f"nothing was done: no recovery is needed, {health.summary}", hint=hint)
    if state.durability == MEMORY:
        raise UsageError(
            "nothing was done: the nodes keep no data on disk (durability: memory)",
            hint=hint or f"{PROGRAM} up",
        )
    found = _read_folders(paths, state, notify)
    _require_lost_majority(view, found)
    if ahead := _ahead_in_memory(view, found):
        # Its disk was damaged while it ran. To send a snapshot, it writes one to its own folder.
        paths.data(ahead).mkdir(mode=0o700, parents=True, exist_ok=True)
        with suppress(OrchestratorError), temporary_folder(paths.state) as scratch:
            save_snapshot(paths, scratch / "snapshot", node=ahead, notify=notify)
        found = _read_folders(paths, state, notify)
    _require_data(view, found)
    return found


def _read_folders(paths: Paths, state: ClusterState, notify: Notify) -> Salvage:
    boot_id = kernel_boot_id()
    directories = {
        node.name: Directory(
            OS_FILES,
            str(paths.data(node.name)),
            state.cluster_id,
            boot_id,
            has_diverged=ends_with_damage(paths.log(node.name), DIVERGED_DATA),
        )
        for node in state.nodes
    }
    try:
        return salvage(directories, ProgressNotes(notify).say)
    except RaftCacheError as error:
        raise CheckFailed(f"nothing was done: {error}") from error


def _require_lost_majority(view: ClusterView, found: Salvage) -> None:
    """Refuse if the nodes can elect a leader once they run."""
    nodes = [once_started(node, found) for node in view.nodes]
    diagnosis = Diagnosis(nodes, None, is_local=True)
    missing = diagnosis.missing_majority()
    if missing and missing.needs_new_cluster:
        return
    hints = diagnosis.advice()
    if not view.supervisor_running:
        hints.insert(0, f"{PROGRAM} up   starts the nodes")
    elif down := [name for name in diagnosis.can_vote if not view.node(name).has_process]:
        hints.insert(0, f"{PROGRAM} start {','.join(down)}   restores the majority")
    if silent := [node.name for node in view.nodes if node.state == SILENT]:
        hints.append(f"{PROGRAM} kill {','.join(silent)}   lets `recover` judge by the folders")
    raise UsageError(
        "nothing was done: no recovery is needed, enough nodes have their data to elect a leader",
        hint="\n".join(hints),
    )


def once_started(node: NodeView, found: Salvage) -> Observation:
    """Return what a node reports, or would report after a start with its folder."""
    if node.status is not None or node.state in {"paused", SILENT}:
        return node.observation
    own = found.findings[node.name]
    if own.is_damaged or own.identity is None or own.end is None:
        return Observation(node.name, DAMAGED, voter=node.voter)
    status = Status(
        last_term=own.end.term,
        last_index=own.end.last_index,
        joins=server_id_of(node.name, own.identity.incarnation) in found.configuration.learners,
        alarms=[snapshot_lost(own.snapshot_index + 1)] if own.lacks_snapshot else [],
    )
    return Observation(node.name, "behind", status, node.voter)


def _ahead_in_memory(view: ClusterView, found: Salvage) -> str | None:
    """Return the running node that has applied most entries, if the folders lack some of them."""
    node = max(view.nodes, key=lambda node: node.applied or 0)
    return node.name if (node.applied or 0) > found.log.end.last_index else None


def _require_data(view: ClusterView, found: Salvage) -> None:
    if ahead := _ahead_in_memory(view, found):
        raise CheckFailed(
            f"nothing was done: {ahead} has newer data in its memory, and can't write it to disk",
            hint=f"{PROGRAM} snapshot save FILE --from {ahead}   says why\n"
            f"{PROGRAM} down && {PROGRAM} recover   discards that data",
        )
    if not found.log.end.last_index:
        obstacle = without_any_data("no folder has a sound snapshot, or the beginning of the log")
        raise CheckFailed(f"nothing was done: {obstacle.reason}", hint=obstacle.remedy)


def _save_data(paths: Paths, state: ClusterState, found: Salvage, notes: ProgressNotes) -> None:
    """Stop the cluster, and write the snapshot from which the new cluster is restored."""
    if leftovers := end_run(paths, state, wipe=False).leftovers.found:
        raise BadConfiguration(
            f"nothing was recovered, because the cluster has not ended: {'; '.join(leftovers)}"
        )
    try:
        _write_snapshot(paths, state, found, notes)
    except OrchestratorError as error:
        error.hint = f"the cluster is stopped, and its data is unchanged\n{_REPEAT}"
        raise


def _write_snapshot(
    paths: Paths, state: ClusterState, found: Salvage, notes: ProgressNotes
) -> None:
    work = paths.recovery_snapshot.parent
    with saving():
        machine = replay(found.snapshot, found.log.entries, notes)
        data = ClusterData("", machine, found.configuration, found.log.end.term)
        work.mkdir(mode=0o700, exist_ok=True)
        sync_folder(paths.nodes)
        replace_file(work / _FINDINGS_FILE, format_json(_summarize(found)))
        stream = snapshot_stream(data, state.cluster_id, notes)
        save_backup(stream, paths.recovery_snapshot, notes, force=False)


def _summarize(found: Salvage) -> dict[str, Any]:
    folders = [
        {
            "node": name,
            "snapshot_index": own.snapshot_index,
            "last_index": None if own.end is None else own.end.last_index,
            "damaged": own.is_damaged,
        }
        for name, own in found.findings.items()
    ]
    index = found.log.end.last_index
    return {"writes_may_be_missing": not found.is_complete, "index": index, "folders": folders}


def _restore(paths: Paths, state: ClusterState, spec: Spec, notify: Notify) -> None:
    """Create the new cluster. Each attempt makes all folders again, because seeds differ."""
    work = paths.recovery_snapshot.parent
    seed, _ = load_seed(paths.recovery_snapshot, ProgressNotes(notify), keep_ttl=True)
    for warning in seed.warnings:
        notify(f"warning: {warning}")
    for node in state.nodes:
        folder = paths.data(node.name)
        if not (work / node.name).exists():
            folder.mkdir(mode=0o700, exist_ok=True)
            move_data(folder, work / node.name)
        for file in data_files(folder):
            file.unlink()
    state.renew()
    try:
        bootstrap_nodes(paths, state, spec, seed)
    except BadConfiguration as error:
        raise BadConfiguration(error.message, hint=_REPEAT) from error
    finally:
        seed.free()
    state.bootstrapped = True
    save(paths, state)
    work.rename(paths.nodes / f"{archive_name('all', 'damaged')}-{state.cluster_id[:4]}")
    sync_folder(paths.nodes)
