"""`snapshot save` and `snapshot restore`: save all data to a file, or restore it."""

from functools import partial
from pathlib import Path

from raftcache.program import PROGRAM

from ...display import counted
from ...errors import EXIT_OK, UsageError
from ...hosting.config.spec import NODES_MAX
from ...units import format_size
from ..command import Call, argument, command, number

_SAVE_ONLY = {"force": "force", "offline": "offline", "timeout": "timeout", "node": "from"}
_RESTORE_ONLY = {"nodes": "nodes", "wipe": "wipe", "keep_ttl": "keep-ttl"}


@command(
    argument("what", choices=("save", "restore"), metavar="save|restore"),
    argument("path", metavar="FILE"),
    argument("--force", action="store_true", help="save: replace an existing file"),
    argument(
        "--offline", action="store_true", help="save: read the data of a stopped cluster from disk"
    ),
    argument(
        "--timeout",
        type=number(1, 3_600),
        metavar="S",
        help="save: seconds to wait (default: until there is no progress for 60)",
    ),
    argument(
        "--from", dest="node", metavar="NODE", help="save: the data of this node, not of the leader"
    ),
    argument("--nodes", type=number(1, NODES_MAX), metavar="N", help="restore: number of nodes"),
    argument("--wipe", action="store_true", help="restore: delete the cluster that is here first"),
    argument(
        "--keep-ttl",
        action="store_true",
        help="restore: do not deduct the time since the save from times to live",
    ),
)
def run_snapshot(call: Call) -> int:
    """Save all data to a file while the cluster runs, or create a cluster from such a file.

    A saved file has every write that was acknowledged before the command. `restore` makes a new
    cluster, with any number of nodes; all sessions have ended in it, and its revisions continue far
    above those of the old one. The whole file is checked before anything is created or deleted.

    Examples:
        bin/cluster snapshot save monday.snapshot
        bin/cluster snapshot restore monday.snapshot --nodes 5 && bin/cluster up
        bin/cluster snapshot restore monday.snapshot --wipe   # replaces the cluster
    """
    options = call.options
    is_save = options.what == "save"
    for name, option in (_RESTORE_ONLY if is_save else _SAVE_ONLY).items():
        if getattr(options, name):
            raise UsageError(f"--{option} is not for `snapshot {options.what}`")
    return _save(call) if is_save else _restore(call)


def _save(call: Call) -> int:
    from ...admin.remote import snapshots as remote
    from ...hosting.lifecycle import snapshots as local

    options = call.options
    target = Path(options.path)
    if call.remote is None:
        save = partial(local.save_snapshot, call.paths, offline=options.offline)
    elif options.offline:
        raise UsageError("--offline reads the disk of this host; it is not for --endpoints")
    else:
        save = partial(remote.save_snapshot, call.remote)
    saved = save(
        target,
        node=options.node,
        force=options.force,
        seconds=options.timeout,
        notify=call.console.note,
    )
    held = saved.contents
    call.console.say(
        f"saved {counted(held.keys, 'key')} as of revision {held.revision:,} to {target}: "
        f"{format_size(held.size_bytes)}"
    )
    call.console.say(
        f"  taken by {saved.node} at log index {held.index:,}  ({saved.seconds:.1f} s)"
    )
    if options.node:
        call.console.note(
            f"this is what {options.node} has; what the others acknowledged since may be missing"
        )
    if saved.unconfirmed:
        call.console.note(
            f"{saved.node} has {saved.unconfirmed:,} later log entries, which a majority may have "
            f"acknowledged. To include them, run `{PROGRAM} down`, and then this command with "
            "--offline"
        )
    call.console.document(
        file=str(target.absolute()),
        node=saved.node,
        cluster_id=held.cluster_id,
        index=held.index,
        revision=held.revision,
        keys=held.keys,
        bytes=held.size_bytes,
        seconds=round(saved.seconds, 3),
    )
    return EXIT_OK


def _restore(call: Call) -> int:
    from ...hosting.lifecycle.snapshots import restore_snapshot

    options = call.options
    if call.remote is not None:
        raise UsageError(
            "a snapshot is restored to a new cluster, so `snapshot restore` is not for "
            f"{call.remote.source}",
            hint="raftcache node --restore FILE   starts a new cluster from it on any host",
        )
    source = Path(options.path)
    restored = restore_snapshot(
        call.paths,
        source,
        nodes=options.nodes,
        wipe=options.wipe,
        keep_ttl=options.keep_ttl,
        notify=call.console.note,
    )
    for warning in restored.warnings:
        call.console.note(f"warning: {warning}")
    state, held = restored.state, restored.contents
    size, keys = len(state.nodes), held.keys - restored.bound_keys - restored.expired_keys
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
        file=str(source.absolute()),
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
    return EXIT_OK
