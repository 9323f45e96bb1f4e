"""Saves the data of a cluster on other hosts to a file on this one.

A node takes a snapshot, and its file is copied part by part. So only one part is in memory.
"""

import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from ...errors import CheckFailed
from ...progress import ProgressNotes
from ..access import current_view
from ..snapshots import (
    Saved,
    SnapshotDownload,
    choose_node,
    export_to,
    refuse_target,
    saving,
    snapshot_of,
)
from .access import RemoteAccess


def save_snapshot(
    cluster: RemoteAccess,
    target: Path,
    *,
    node: str | None,
    force: bool,
    seconds: float | None,
    notify: Callable[[str], None],
) -> Saved:
    """Save a new snapshot to a file; ``seconds`` limits the time until a node has taken it.

    With ``node``, the snapshot of that node is saved, which may lack the latest writes.

    Raises:
        UsageError: the file exists, or its folder does not, or the node can't be reached.
        NoQuorum: there is no leader.
        TryAgain: the node took too long.
        CheckFailed: the data can't be read, or the file can't be written.
    """
    began = time.monotonic()
    refuse_target(target, force=force)
    state = cluster.load()
    view = current_view(cluster, state)
    name = choose_node(view, node)
    if view.leader is None:
        status = view.node(name).status or {}
        _check_uncertain(name, status["commit"], status["last_index"], notify)
    notes = ProgressNotes(notify)
    with saving(), closing(cluster.admin_prober(name)) as prober:
        open_taken = partial(SnapshotDownload, name, prober)
        snapshot = snapshot_of(
            cluster,
            state,
            name,
            open_taken,
            linearizable=node is None,
            seconds=seconds,
            notes=notes,
        )
        contents = export_to(snapshot, target, notes, force=force)
    return Saved(name, contents, time.monotonic() - began)


def _check_uncertain(
    node: str, commit: int, last_index: int, notify: Callable[[str], None]
) -> None:
    """Say which part of its log a node can't save, because no leader has told what is committed."""
    advice = (
        "`raftcache node --restore DIR` uses them all, with the data folder of the stopped node"
    )
    if commit == 0:
        raise CheckFailed(
            f"nothing was saved: {node} has been restarted, and does not know which of its "
            f"{last_index:,} log entries are committed",
            hint=advice,
        )
    if last_index > commit:
        notify(
            f"{last_index - commit:,} log entries of {node} are not saved, because it does not "
            f"know whether they are committed: {advice}"
        )
