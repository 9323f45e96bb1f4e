"""`snapshot`: save all data to a file, check such a file, or restore it."""

import shutil
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from raftcache.common.text.program import PROGRAM

from ...display import counted
from ...errors import UsageError
from ...hosting.config.spec import NODES_MAX
from ...progress import ProgressNotes, time_limit
from ...units import format_size
from ..command import CommandCall, argument, command, number, switch, to_seconds

if TYPE_CHECKING:
    from ...admin.snapshots import Saved

_OPTIONS = {
    "save": {"node": "from", **{name: name for name in ("force", "offline", "timeout", "keep")}},
    "inspect": {},
    "restore": {"nodes": "nodes", "wipe": "wipe", "keep_ttl": "keep-ttl"},
}
"""The options of each action, by their names in the program."""


@command(
    argument("what", choices=list(_OPTIONS), metavar="save|inspect|restore"),
    argument(
        "path",
        metavar="FILE",
        help="also a pipe, or - for standard input or output; save: also a folder",
    ),
    argument(
        "--keep",
        type=number(1, 100_000),
        metavar="N",
        help="save: into the folder FILE, and keep the last N snapshots of this cluster there",
    ),
    switch("--force", help="save: replace an existing file"),
    switch("--offline", help="save: read the data of a stopped cluster from disk"),
    argument(
        "--timeout",
        type=lambda text: number(1, 3_600)(text) if text.isdigit() else to_seconds(text),
        metavar="60s",
        help="save: how long to wait for the nodes, apart from copying the data; a number means "
        "seconds (default: until there is no progress for 60s)",
    ),
    argument(
        "--from", dest="node", metavar="NODE", help="save: the data of this node, not of the leader"
    ),
    argument("--nodes", type=number(1, NODES_MAX), metavar="N", help="restore: number of nodes"),
    switch("--wipe", help="restore: delete the existing cluster first"),
    switch("--keep-ttl", help="restore: do not deduct the time since the save from times to live"),
)
def run_snapshot(call: CommandCall) -> None:
    """Save all data to a file while the cluster runs, or create a cluster from such a file.

    A saved file has every write that was acknowledged before the command, and no deleted or
    overwritten values. `restore` makes a new cluster, with any number of nodes; all sessions have
    ended in it, and its revisions continue far above the old cluster's revisions. The whole file is
    checked before anything is created or deleted. `inspect` does the same check, needs no cluster,
    and ends with exit code 1 if it fails.

    Examples:
        bin/cluster snapshot save monday.snapshot
        bin/cluster snapshot save backups --keep 7
        bin/cluster snapshot save - | gzip > monday.snapshot.gz
        bin/cluster snapshot inspect monday.snapshot
        bin/cluster snapshot restore monday.snapshot --nodes 5 && bin/cluster up
        gunzip < monday.snapshot.gz | bin/cluster snapshot restore -
        bin/cluster snapshot restore monday.snapshot --wipe   # replaces the cluster
    """
    options = call.options
    for what, own in _OPTIONS.items():
        for name, option in own.items():
            if what != options.what and getattr(options, name):
                raise UsageError(f"--{option} is not for `snapshot {options.what}`")
    with time_limit(options.timeout):
        {"save": _save, "inspect": _inspect, "restore": _restore}[options.what](call)


def _save(call: CommandCall) -> None:
    from ...admin.snapshots import record_backup
    from ...hosting.folder.backups import BackupFolder
    from ..streams import is_discarded, is_standard_output, is_stream

    options = call.options
    target = Path(call.options.path)
    began_ms = time.time_ns() // 1_000_000
    folder = None
    if is_stream(options.path):
        saved = _save_to_stream(call)
    else:
        if options.keep or target.is_dir() or options.path.endswith("/"):
            folder = BackupFolder(target, call.cluster.load().cluster)
            target = folder.new_file()
        saved = _save_file(call, target)
    if saved.is_current and not is_discarded(options.path):
        record_backup(call.cluster, began_ms, call.console.note)
    if is_standard_output(options.path):
        call.console.note(_summary(saved, "standard output"))
        return
    held = saved.contents
    call.console.say(_summary(saved, target))
    call.console.say(
        f"  taken by {saved.node} at log index {held.index:,}  ({saved.seconds:.1f} s)"
    )
    deleted = []
    if folder and options.keep:
        deleted = folder.delete_oldest(target, held.cluster_id, options.keep)
    if deleted:
        call.console.say(f"  deleted {counted(len(deleted), 'older snapshot')}")
    call.console.document(
        file=str(target.absolute()),
        node=saved.node,
        cluster_id=held.cluster_id,
        index=held.index,
        revision=held.revision,
        keys=held.keys,
        bytes=held.size_bytes,
        seconds=round(saved.seconds, 3),
        deleted=[str(path.absolute()) for path in deleted],
    )


def _save_to_stream(call: CommandCall) -> "Saved":
    """Save to a temporary file first, so that only a verified snapshot is written."""
    from ...files import naming_full_temporary_folder, temporary_folder
    from ..streams import open_output

    if call.options.keep:
        raise UsageError("--keep is for a folder, not for standard output or a pipe")
    with open_output(call.options.path, call.console, force=False) as output:
        if output.isatty():
            raise UsageError("a snapshot is binary: send it to a file or a pipe, not to a terminal")
        with temporary_folder() as scratch:
            target = scratch / "saved.snapshot"
            with naming_full_temporary_folder():
                saved = _save_file(call, target)
            with target.open("rb") as file, time_limit(None):
                shutil.copyfileobj(file, output)
    return saved


def _summary(saved: "Saved", target: object) -> str:
    held = saved.contents
    return (
        f"saved {counted(held.keys, 'key')} as of revision {held.revision:,} to {target}: "
        f"{format_size(held.size_bytes)}"
    )


def _save_file(call: CommandCall, target: Path) -> "Saved":
    from ...admin.snapshots import download_snapshot
    from ...hosting.lifecycle.snapshots import save_snapshot

    options = call.options
    if call.remote is None:
        save = partial(save_snapshot, call.paths, offline=options.offline)
    elif options.offline:
        raise UsageError("--offline reads the disk of this host; it is not for --endpoints")
    else:
        save = partial(download_snapshot, call.remote)
    saved = save(
        target,
        node=options.node,
        force=options.force,
        seconds=options.timeout,
        notify=call.console.note,
    )
    if options.node:
        call.console.note(
            f"this is what {options.node} has; what the other nodes acknowledged since may be"
            " missing"
        )
    if saved.unconfirmed:
        call.console.note(
            f"{saved.node} has {saved.unconfirmed:,} later log entries, which a majority may have "
            f"acknowledged. To include them, run `{PROGRAM} down`, and then this command with "
            "--offline"
        )
    return saved


def _inspect(call: CommandCall) -> None:
    from ...hosting.lifecycle.snapshots import inspect_snapshot
    from ..streams import describe_input, input_path

    source = call.options.path
    console = call.console
    notes = ProgressNotes(console.note)
    with input_path(source, notes) as file:
        found = inspect_snapshot(file, notes)
    held = found.contents
    taken = found.taken
    console.say(f"{describe_input(source)} is intact: {format_size(held.size_bytes)}")
    console.say(f"  taken       {f'{taken:%Y-%m-%d %H:%M:%S} UTC' if taken else 'unknown'}")
    console.say(f"  cluster id  {held.cluster_id}")
    console.say(f"  revision    {held.revision:,}, at log index {held.index:,}")
    console.say(
        f"  keys        {held.keys:,}: {found.expiring_keys:,} with a time to live, "
        f"{found.bound_keys:,} bound to sessions"
    )
    console.say(f"  sessions    {found.sessions:,}")
    console.document(
        file=_absolute(source),
        taken=taken.isoformat() if taken else None,
        cluster_id=held.cluster_id,
        index=held.index,
        revision=held.revision,
        keys=held.keys,
        expiring_keys=found.expiring_keys,
        bound_keys=found.bound_keys,
        sessions=found.sessions,
        bytes=held.size_bytes,
    )


def _restore(call: CommandCall) -> None:
    from ...hosting.lifecycle.snapshots import restore_snapshot
    from ..streams import input_path

    options = call.options
    if call.remote is not None:
        raise UsageError(
            "a snapshot is restored to a new cluster, so `snapshot restore` is not for "
            f"{call.remote.source}",
            hint="raftcache node --restore FILE   starts a new cluster from it on any host",
        )
    source = options.path
    paths = call.paths
    with input_path(source, ProgressNotes(call.console.note)) as file:
        restored = restore_snapshot(
            paths,
            Path(source),
            read_from=file,
            nodes=options.nodes,
            wipe=options.wipe,
            keep_ttl=options.keep_ttl,
            notify=call.console.note,
            warn=lambda warning: call.console.note(f"warning: {warning}"),
        )
    state = restored.state
    held = restored.contents
    size = len(state.nodes)
    keys = held.keys - restored.bound_keys - restored.expired_keys
    call.console.say(
        f"restored {counted(keys, 'key')} as of revision {held.revision:,} into a new "
        f"cluster, '{state.cluster}'"
    )
    call.console.say(f"  of {counted(size, 'node')}, not started yet  ({restored.seconds:.1f} s)")
    if keys < held.keys:
        expired, bound = restored.expired_keys, restored.bound_keys
        call.console.say(f"  left out: {expired:,} expired, {bound:,} bound to sessions")
    call.console.say(f"  the next change gets revision {restored.next_revision}")
    call.console.say(f"{PROGRAM} up   starts it")
    call.console.document(
        file=_absolute(source),
        cluster=state.cluster,
        cluster_id=state.cluster_id,
        nodes=[node.name for node in state.nodes],
        index=held.index,
        revision=held.revision,
        next_revision=restored.next_revision,
        keys=keys,
        expired_keys=restored.expired_keys,
        bound_keys=restored.bound_keys,
        warnings=restored.warnings,
        seconds=round(restored.seconds, 3),
    )


def _absolute(source: str) -> str:
    return source if source == "-" else str(Path(source).absolute())
