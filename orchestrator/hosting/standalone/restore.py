"""Makes a snapshot from the data folder of a stopped node, so that a new cluster can begin with it.

This is for a cluster that has lost a majority of its disks. All entries of the log are used: nobody
can tell any more which of the last ones were committed.
"""

from contextlib import suppress
from pathlib import Path

from raftcache.errors import RaftCacheError
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import IDENTITY_NAME, read_identity

from ...admin.snapshots import export_to
from ...errors import BadConfiguration
from ...progress import ProgressNotes
from ..folder.offline_export import data_of_node, open_snapshot

SNAPSHOT = "restore.snapshot"


def snapshot_to_restore(source: str, state: Path, run: Path, notes: ProgressNotes) -> str:
    """Return the path of the snapshot for ``--restore``, which may also name a data folder.

    Args:
        source: a snapshot, or the folder of a stopped node.
        state: the folder with the log of the new node. Once it has one, nothing is restored, and
            the source is returned as it is.
        run: where the snapshot is written.
        notes: receives the progress.

    Raises:
        BadConfiguration: the folder can't be read, or its node still runs.
    """
    made = run / SNAPSHOT
    with suppress(FileNotFoundError):
        made.unlink()
    folder = Path(source).absolute()
    if not folder.is_dir() or (state / IDENTITY_NAME).exists():
        return str(folder)
    old = folder / state.name
    try:
        identity = read_identity(OS_FILES, str(old))
        if identity is None:
            raise BadConfiguration(
                f"--restore: {folder} has no data of a node",
                hint="name the folder that was the --data of a node, or a saved snapshot",
            )
        data = data_of_node(str(old), identity, notes)
        with open_snapshot(data, identity.cluster_id, run, notes) as reader:
            export_to(reader, made, notes, force=True)
    except (RaftCacheError, OSError) as error:
        raise BadConfiguration(f"--restore: {folder} can't be read: {error}") from error
    return str(made)
