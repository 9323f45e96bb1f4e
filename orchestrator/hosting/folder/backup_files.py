"""Finds the saved snapshots in a folder."""

from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from raftcache.errors import RaftCacheError
from raftcache.storage.files import OS_FILES
from raftcache.storage.snapshot_file import SnapshotReader

from ...display import shell_word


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
    clusters = len({one.cluster_id for one in backups})
    owners = f" of {clusters} different clusters" if clusters > 1 else ""
    return f"this is a folder of backups{owners}; the newest is {shell_word(max(backups).path)}"
