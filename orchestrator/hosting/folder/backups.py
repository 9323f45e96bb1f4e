"""Finds the saved snapshots in a folder, and keeps the last ones as backups."""

import re
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from raftcache.errors import RaftCacheError
from raftcache.storage.files import OS_FILES
from raftcache.storage.snapshot_file import SnapshotReader

from ...display import shell_word
from ...errors import CheckFailed, UsageError
from ...files import make_folder


class Backup(NamedTuple):
    """A saved snapshot. The newest one is the largest."""

    taken_ms: int
    path: Path
    cluster_id: str


def backups_in(folder: Path) -> list[Backup]:
    """Return the files of a folder that begin and end as a snapshot does."""
    found = []
    for path in folder.glob("*"):
        with suppress(RaftCacheError, OSError):
            if path.is_file():
                found.append(_read(path))
    return found


def _read(path: Path) -> Backup:
    with closing(SnapshotReader(OS_FILES, str(path.absolute()), cluster_id=None)) as reader:
        taken = reader.meta.taken
        taken_ms = taken.wall_ms if taken else path.stat().st_mtime_ns // 1_000_000
        return Backup(taken_ms, path, reader.cluster_id)


def describe_folder(folder: Path) -> str:
    """Return what to tell a user who has named a folder instead of a file."""
    backups = backups_in(folder)
    if not backups:
        return "this is a folder; name a file"
    clusters = len({backup.cluster_id for backup in backups})
    owners = f" of {clusters} different clusters" if clusters > 1 else ""
    return f"this is a folder of backups{owners}; the newest is {shell_word(max(backups).path)}"


class BackupFolder:
    """A folder with snapshots of a cluster, which are named after it and the time in UTC."""

    def __init__(self, folder: Path, cluster: str) -> None:
        self._folder = folder
        self._cluster = re.sub(r"[^\w.-]", "_", cluster)

    def new_file(self) -> Path:
        """Create the folder if necessary, and return the path for the next snapshot."""
        try:
            make_folder(self._folder)
        except OSError as error:
            raise UsageError(f"the folder {self._folder} can't be made: {error.strerror}") from None
        now = datetime.now(UTC)
        time = f"{now:%Y%m%dT%H%M%S}.{now.microsecond // 1_000:03}Z"
        return self._folder / f"{self._cluster}-{time}.snapshot"

    def delete_oldest(self, saved: Path, cluster_id: str, keep: int) -> list[Path]:
        """Keep ``saved`` and the newest others with this id, ``keep`` in all; return the rest."""
        name = re.compile(re.escape(self._cluster) + r"-\d{8}T\d{6}\.\d{3}Z\.snapshot")
        others = [
            backup.path
            for backup in backups_in(self._folder)
            if backup.cluster_id == cluster_id
            and name.fullmatch(backup.path.name)
            and backup.path != saved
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
