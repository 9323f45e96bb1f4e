"""Turns this process into a standalone node."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from raftcache.errors import RaftCacheError, StorageError
from raftcache.settings import SETTINGS_FORMAT, to_sections
from raftcache.storage.advice import STANDALONE as STATE
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import IDENTITY_NAME, read_identity

from ...admin.snapshots import save_backup
from ...errors import BadConfiguration, file_error
from ...files import format_json, replace_if_changed
from ...progress import ProgressNotes
from ..folder.backups import backups_in, describe_folder
from ..folder.offline_export import data_of_node, snapshot_stream
from ..folder.permissions import close_to_others, is_open_to_others
from ..folder.seed import load_seed
from ..processes.environment import program_environment
from ..processes.runs import record_path
from .options import NodeOptions

RUN = "run"
"""The subfolder with the settings and the socket for administration."""
SETTINGS = "settings.json"
SNAPSHOT = "restore.snapshot"


def become_node(options: NodeOptions, notify: Callable[[str], None]) -> NoReturn:
    """Write the settings, and replace this process by the node. Its id stays the same.

    Raises:
        BadConfiguration: the folder can't be used.
    """
    folder = Path(options.data).absolute()
    run = folder / RUN
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        run.mkdir(mode=0o700, exist_ok=True)
        _refuse_other_node(folder, options)
        if is_open_to_others(run) and (run / SETTINGS).exists():
            close_to_others(folder / STATE)
            close_to_others(run)
        settings = node_settings(options)  # before the working directory changes
        if options.restore:
            notes = ProgressNotes(notify)
            sources = _restore_settings(
                options.restore, folder / STATE, run, notes, keep_ttl=options.keep_ttl
            )
            settings["node"]["discovery"] |= sources
            if not (folder / STATE / IDENTITY_NAME).exists():
                _warn_of_size(Path(sources["restore"]), options, notify)
        replace_if_changed(run / SETTINGS, format_json(settings))
        record_path(run)
        os.chdir(run)
    except OSError as error:
        error.filename = error.filename or folder
        raise file_error(error, "--data names a folder that this user may write to") from error
    os.umask(0o077)  # the socket for administration is for this user only
    arguments = [sys.executable, "-m", "raftcache.standalone", SETTINGS]
    sys.stdout.flush()
    os.execve(sys.executable, arguments, program_environment())  # noqa: S606 - our own program


def _refuse_other_node(folder: Path, options: NodeOptions) -> None:
    """Refuse the data of another node or cluster.

    This may be the same node, if its name was derived from an address that has changed.
    """
    try:
        identity = read_identity(OS_FILES, str(folder / STATE))
    except StorageError:
        return  # the node explains what is wrong with it
    if identity is None:
        return
    if identity.node_id != options.name:
        raise BadConfiguration(
            f"{folder} has the data of the node {identity.node_id}, but this node is called "
            f"{options.name}",
            hint=f"--name {identity.node_id}   if it is the same node at another address\n"
            "--data DIR   names another folder",
        )
    cluster = _former_cluster(folder / RUN / SETTINGS)
    if cluster not in {"", options.cluster}:
        raise BadConfiguration(
            f"{folder} has data of the cluster {cluster}, but this node is for the cluster "
            f"{options.cluster}",
            hint=f"--cluster {cluster}   if it is the same cluster\n"
            "--data DIR   names another folder",
        )


def _former_cluster(settings: Path) -> str:
    """Return for which cluster this node was started last; empty if that is unknown."""
    with suppress(FileNotFoundError, msgspec.DecodeError, KeyError, TypeError):
        return str(msgspec.json.decode(settings.read_bytes())["node"]["cluster"])
    return ""


def node_settings(options: NodeOptions) -> dict[str, Any]:
    """Return the settings of the process, as ``raftcache.standalone`` reads them."""
    listen = options.listen
    advertise = options.advertise
    assert advertise is not None, "it has a default"
    node = {
        "format": SETTINGS_FORMAT,
        "cluster": options.cluster,
        "node_id": options.name,
        "directory": str(Path(options.data).absolute() / STATE),
        "client_endpoint": advertise.client,
        "peer_endpoint": advertise.peer,
        "events_endpoint": listen.events,
        "admin_endpoint": "ipc://admin.sock",
        "bind": {"client": listen.client, "peer": listen.peer},
        "client_role": "admin",
        "keys": str(Path(options.keys).absolute()) if options.keys else "",
        "discovery": {
            "peers": [address.peer for address in options.join],
            "expect": options.expect,
            "restore": options.restore,
            "keep_ttl": options.keep_ttl,
        },
        **to_sections(options.spec),
    }
    return {"node": node, "http": options.http}


def _warn_of_size(snapshot: Path, options: NodeOptions, notify: Callable[[str], None]) -> None:
    """Warn if the data to restore exceeds the cache. The node reports an unusable snapshot."""
    with suppress(BadConfiguration, OSError):
        seed, _ = load_seed(snapshot, ProgressNotes(notify), keep_ttl=options.keep_ttl)
        for warning in seed.size_warnings(options.spec):
            notify(f"warning: {warning}")


def _restore_settings(
    source: str, state: Path, run: Path, notes: ProgressNotes, *, keep_ttl: bool = False
) -> dict[str, str]:
    """Return the paths for ``--restore``. If it names a data folder, make a snapshot from that.

    A folder is for a cluster that has lost a majority of its disks. All entries of its log are
    used: nobody can tell any more which of the last entries were committed.

    Args:
        source: a snapshot, or the folder of a stopped node.
        state: the folder with the log of the new node. Once the node has a log, nothing is
            restored, and the source is returned as it is.
        run: where the snapshot is written.
        notes: receives the progress.
        keep_ttl: do not deduct the time since the node has stopped from times to live.

    Raises:
        BadConfiguration: the folder can't be read, or its node still runs.
    """
    made = run / SNAPSHOT
    made.unlink(missing_ok=True)
    folder = Path(source).absolute()
    if not folder.is_dir() or (state / IDENTITY_NAME).exists():
        return {"restore": str(folder)}
    old = folder / state.name
    try:
        identity = read_identity(OS_FILES, str(old))
        if identity is None:
            backups = f": {describe_folder(folder)}" if backups_in(folder) else ""
            raise BadConfiguration(
                f"--restore: {folder} has no data of a node{backups}",
                hint="name the folder that was the --data of a node, or a saved snapshot",
            )
        data = data_of_node(str(old), identity.cluster_id, identity.node_id, notes)
        if keep_ttl:
            data = data._replace(present_ms=0)
        save_backup(snapshot_stream(data, identity.cluster_id, notes), made, notes, force=True)
    except (RaftCacheError, OSError) as error:
        raise BadConfiguration(f"--restore: {folder} can't be read: {error}") from error
    return {"restore": str(made), "restore_folder": str(folder)}
