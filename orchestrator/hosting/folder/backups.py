"""Saved snapshots as backups: what a file holds, and a folder that keeps the last ones."""

import re
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from raftcache.errors import RaftCacheError
from raftcache.storage.files import OS_FILES
from raftcache.storage.restore import load_keyspace
from raftcache.storage.snapshot_file import SnapshotReader

from ...admin.snapshots import Contents, contents_of
from ...errors import CheckFailed, UsageError
from ...progress import ProgressNotes
from .backup_files import backups_in
from .paths import describe_non_file


class Inspected(msgspec.Struct, frozen=True):
    """What a verified file holds."""

    contents: Contents
    taken: datetime | None
    """None: the file does not say when it was taken."""
    expiring_keys: int
    bound_keys: int
    sessions: int


def inspect_snapshot(source: Path, notes: ProgressNotes) -> Inspected:
    """Check a file as a restore does, which needs as much memory as a node.

    Raises:
        UsageError: there is no such file.
        CheckFailed: it is damaged, no snapshot, or of a newer release.
    """
    if not source.is_file():
        raise UsageError(f"{source}: {describe_non_file(source)}")
    try:
        with closing(SnapshotReader(OS_FILES, str(source.absolute()), cluster_id=None)) as reader:
            keyspace = load_keyspace(reader, notes.share)
            contents, taken = contents_of(reader), reader.meta.taken
    except RaftCacheError as error:
        raise CheckFailed(f"{source} can't be restored: {error}") from error
    expiring_keys, sessions = len(keyspace.deadlines), [*keyspace.sessions.ids()]
    return Inspected(
        contents,
        None if taken is None else datetime.fromtimestamp(taken.wall_ms // 1_000, UTC),
        expiring_keys,
        sum(len(keyspace.sessions.end(session) or []) for session in sessions),
        len(sessions),
    )


class BackupFolder:
    """A folder with snapshots of a cluster, which are named after it and the time in UTC."""

    def __init__(self, folder: Path, cluster: str) -> None:
        self._folder = folder
        self._cluster = re.sub(r"[^\w.-]", "_", cluster)

    def new_file(self) -> Path:
        """Create the folder if necessary, and return the path for the next snapshot."""
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise UsageError(f"the folder {self._folder} can't be made: {error.strerror}") from None
        now = datetime.now(UTC)
        time = f"{now:%Y%m%dT%H%M%S}.{now.microsecond // 1_000:03}Z"
        return self._folder / f"{self._cluster}-{time}.snapshot"

    def delete_oldest(self, saved: Path, cluster_id: str, keep: int) -> list[Path]:
        """Keep ``saved`` and the newest others with this id, ``keep`` in all; return the rest."""
        name = re.compile(re.escape(self._cluster) + r"-\d{8}T\d{6}\.\d{3}Z\.snapshot")
        others = [
            one.path
            for one in backups_in(self._folder)
            if one.cluster_id == cluster_id and name.fullmatch(one.path.name) and one.path != saved
        ]
        oldest = sorted(others, reverse=True)[keep - 1 :]
        try:
            for path in oldest:
                path.unlink(missing_ok=True)
        except OSError as error:
            raise CheckFailed(
                f"{saved} was saved, but {error.filename} can't be deleted: {error.strerror}"
            ) from error
        return oldest
