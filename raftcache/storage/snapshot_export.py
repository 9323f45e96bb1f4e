"""Copies snapshots out of a node's directory, and starts new clusters from such files.

An export is an exact copy of the snapshot file, unlike a ``backup``. An existing file is never
replaced. The export gets its name only after it is complete, durable and verified.
"""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Final, Protocol

from raftcache.errors import StorageError

from .files import OS_FILES, Files
from .snapshot_file import (
    SYNC_BYTES,
    SnapshotBytes,
    SnapshotReader,
    SnapshotWriter,
    StoredSnapshot,
    explained,
)
from .snapshot_format import SnapshotMeta

_UNFINISHED_SUFFIX: Final = ".tmp"


class Seed(Protocol):
    """The snapshot with which a new cluster begins."""

    meta: SnapshotMeta

    def slices(self) -> Iterator[bytes]:
        """Yield the slices of the snapshot, which are the same at each call."""


def export(reader: SnapshotBytes, path: str, files: Files = OS_FILES) -> StoredSnapshot:
    """Copy a snapshot to a new file, durably.

    Raises:
        StorageError: the file exists.
        CorruptRecord: the snapshot is damaged, or its copy.
        SnapshotFailed: the file system refused.
    """
    directory, _, name = path.rpartition("/")
    directory = directory or ("/" if path.startswith("/") else ".")
    unfinished = path + _UNFINISHED_SUFFIX
    with explained("write", path):
        if name in files.names(directory):
            raise StorageError(f"{path} exists already: choose another name, or remove it")
        try:
            _copy(reader, files, unfinished)
            # Reading the copy back detects damage of the original and of the copy.
            with contextlib.closing(SnapshotReader(files, unfinished, cluster_id=None)) as copy:
                stored = copy.verify()
            files.rename(unfinished, path)
            files.sync_directory(directory)
        except BaseException:
            with contextlib.suppress(OSError):
                files.remove(unfinished)
            raise
    return StoredSnapshot(stored.meta, path, stored.size_bytes, stored.check)


def read_export(path: str, files: Files = OS_FILES) -> SnapshotReader:
    """Open an exported snapshot, of whatever cluster, once all of it has been checked.

    Raises:
        CorruptRecord: the file is damaged, or not a snapshot.
        WrongDirectory: a newer version of the program wrote it.
        SnapshotFailed: the file can't be read.
    """
    reader = SnapshotReader(files, path, cluster_id=None)
    try:
        reader.verify()
    except BaseException:
        reader.close()
        raise
    return reader


def write_snapshot(
    files: Files, directory: str, cluster_id: str, meta: SnapshotMeta, slices: Iterable[bytes]
) -> StoredSnapshot:
    """Write a whole snapshot into a directory, or nothing.

    Raises:
        SnapshotFailed: the file system refused.
    """
    writer = SnapshotWriter(files, directory, cluster_id, meta)
    try:
        for payload in slices:
            writer.add(payload)
    except BaseException:
        writer.abort()
        raise
    return writer.finish()


def _copy(reader: SnapshotBytes, files: Files, path: str) -> None:
    handle = files.create(path)
    try:
        for offset in range(0, reader.size_bytes, SYNC_BYTES):
            files.write(handle, reader.raw_read(offset, SYNC_BYTES), offset)
            files.sync(handle)
    finally:
        files.close(handle)
