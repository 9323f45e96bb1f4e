"""The checks before a command deletes or moves the data of a cluster.

- The cluster is the one that the user has named.
- A process or a folder that can't be inspected is unknown, not absent.
- Without ``--wipe``, a file is deleted only if it has the id of the cluster that was given up.

The caller holds the lock, and checks after its last question or wait.
"""

import fcntl
import os
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from raftcache.errors import RaftCacheError
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import IDENTITY_NAME, decode_identity
from raftcache.storage.wal_format import SECTOR_BYTES, decode_segment_header, segment_number

from ...errors import BadConfiguration
from ...progress import polling
from ..processes.process import processes_of_run
from ..processes.runs import HiddenRun
from .data_folders import files_below, node_folders, stored_files
from .own_file import require_own_file
from .paths import Paths, access_denied
from .state import load_if_intact

ENDING_SECONDS = 3.0
"""An ending node loses its environment, which identifies it, before it unlocks its folder."""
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
    if files and (state is None or not state.cluster):
        require_own_file(paths, None)
    for folder in {file.parent for file in files}:
        if not os.access(folder, os.W_OK):
            raise access_denied(folder)
    require_visible(paths, run_id)
    for folder in folders:
        if only_of and not has_only_data_of(folder, only_of):
            raise BadConfiguration(
                f"nothing was deleted: {folder} has data that may be of another cluster",
                hint="move that folder away to keep it, or add --wipe to delete it",
            )


def require_visible(paths: Paths, run_id: str) -> None:
    """Raise HiddenRun if a node uses its folder, although this run seems to have no process."""
    for _ in polling(ENDING_SECONDS, _POLL_SECONDS):
        # In this order, because the test of a lock would fail a node that is starting.
        locked_folders = filter(is_in_use, paths.nodes.glob("*"))
        if processes_of_run(run_id) or not (used := next(locked_folders, None)):
            return
    raise HiddenRun(
        f"nothing was done: {used} is in use by a process that can't be identified from here",
        hint="run the command as the user, in the container and in the folder of that cluster",
    )


def is_in_use(folder: Path) -> bool:
    """Return whether a node has locked this folder."""
    with suppress(OSError), (folder / "lock").open("rb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def has_only_data_of(folder: Path, cluster_id: str) -> bool:
    """Return whether every segment and snapshot in a folder is provably of this cluster."""
    files = [file for file in stored_files(folder) if file.name != IDENTITY_NAME]
    return all(cluster_id_in(file) == cluster_id for file in files)


def cluster_id_in(file: Path) -> str | None:
    """Return the cluster id in an identity, a segment or a snapshot; None if it can't be read."""
    from raftcache.storage.snapshot_file import SnapshotReader  # noqa: PLC0415 - slow to import

    with suppress(RaftCacheError, OSError):
        if file.name == IDENTITY_NAME:
            return decode_identity(file.read_bytes(), str(file)).cluster_id
        if segment_number(file.name):
            with file.open("rb") as segment:
                return decode_segment_header(segment.read(SECTOR_BYTES), str(file)).cluster_id
        with closing(SnapshotReader(OS_FILES, str(file), cluster_id=None)) as reader:
            return reader.cluster_id
    return None
