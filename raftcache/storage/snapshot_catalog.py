"""Lists, opens and removes the snapshots in a node's directory.

A damaged snapshot is renamed and never deleted. Several snapshots are kept, and the
log from the oldest of them on. So if the newest one is damaged, no data is lost.
"""

import contextlib
from dataclasses import dataclass, field
from typing import Final

from raftcache.errors import CorruptRecord
from raftcache.raft.types import Index, Term

from .files import Files, join
from .snapshot_file import (
    NEXT_SNAPSHOT_NAME,
    SnapshotReader,
    StoredSnapshot,
    explained,
    snapshot_name,
    snapshot_position,
)
from .snapshot_receiver import INCOMING_PREFIX

DAMAGED_PREFIX: Final = "damaged-"


@dataclass(slots=True)
class SnapshotSearch:
    """The result of a search for an intact snapshot."""

    newest: StoredSnapshot | None = None
    """The newest intact snapshot, fully verified."""
    damaged: list[CorruptRecord] = field(default_factory=list)
    """The damaged snapshots that are newer, newest first."""


class SnapshotCatalog:
    """The snapshots of one directory, which is read again with each call.

    Args:
        files: the file system.
        directory: the node's directory, locked.
        cluster_id: whose snapshots they must be.
    """

    def __init__(self, files: Files, directory: str, cluster_id: str) -> None:
        self._files = files
        self._directory = directory
        self._cluster_id = cluster_id

    def positions(self) -> list[tuple[Index, Term]]:
        """Return index and term of each snapshot, newest first, damaged ones included.

        Raises:
            SnapshotFailed: the directory can't be read.
        """
        with explained("read", self._directory):
            names = self._files.names(self._directory)
        found = (snapshot_position(name) for name in names)
        return sorted((position for position in found if position), reverse=True)

    def sizes(self) -> dict[Index, int]:
        """Return the sizes of the snapshots that can be opened, by their last entries.

        Raises:
            SnapshotFailed: the directory can't be read.
        """
        sizes = {}
        for position in self.positions():
            path = join(self._directory, snapshot_name(*position))
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                handle = self._files.open(path, write=False)
                stack.callback(self._files.close, handle)
                sizes[position[0]] = self._files.size(handle)
        return sizes

    def open(self, position: tuple[Index, Term]) -> SnapshotReader:
        """Open one of :meth:`positions` for reading.

        Raises:
            CorruptRecord, WrongDirectory, SnapshotFailed: see :class:`SnapshotReader`.
        """
        path = join(self._directory, snapshot_name(*position))
        reader = SnapshotReader(self._files, path, self._cluster_id)
        meta = reader.meta
        if (meta.last_included_index, meta.last_included_term) != position:
            reader.close()
            why = f"it is {snapshot_name(meta.last_included_index, meta.last_included_term)}"
            raise CorruptRecord(f"{path} has a wrong name: {why}", path=path, offset=0)
        return reader

    def find(self) -> SnapshotSearch:
        """Find the newest intact snapshot by reading it; changes nothing.

        Raises:
            WrongDirectory: a snapshot is another cluster's, or of a newer format.
            SnapshotFailed: one can't be read.
        """
        search = SnapshotSearch()
        for position in self.positions():
            try:
                with contextlib.closing(self.open(position)) as reader:
                    search.newest = reader.verify()
            except CorruptRecord as error:
                search.damaged.append(error)
            else:
                break
        return search

    def verify(self, index: Index) -> StoredSnapshot | None:
        """Read the whole snapshot that ends with this entry; return None if it does not exist.

        Raises:
            CorruptRecord: the snapshot is damaged, and has been renamed.
            WrongDirectory, SnapshotFailed: see :meth:`find`.
        """
        term = dict(self.positions()).get(index)
        if term is None:
            return None
        try:
            with contextlib.closing(self.open((index, term))) as reader:
                return reader.verify()
        except CorruptRecord as error:
            self.rename_damaged(error.path)
            raise

    def rename_damaged(self, path: str) -> str:
        """Rename a damaged snapshot, so that it is kept but not used.

        Returns:
            Its new path.

        Raises:
            SnapshotFailed: the file system refused.
        """
        with explained("set aside", path):
            names = set(self._files.names(self._directory))
            kept = base = DAMAGED_PREFIX + path.rpartition("/")[2]
            number = 1
            while kept in names:
                number += 1
                kept = f"{base}.{number}"
            self._files.rename(path, join(self._directory, kept))
            self._files.sync_directory(self._directory)
        return join(self._directory, kept)

    def retain(self, kept: int) -> Index:
        """Remove all but the newest ``kept`` snapshots, and return how much log may be freed.

        Returns:
            The index up to which ``Wal.release`` may free the log: the oldest kept snapshot;
            0 while there are fewer, because the log must replace a damaged snapshot.

        Raises:
            SnapshotFailed: the file system refused.
        """
        assert kept >= 1, "freed log entries need a snapshot"
        positions = self.positions()
        for position in reversed(positions[kept:]):
            self._remove(snapshot_name(*position))
        return positions[kept - 1][0] if len(positions) >= kept else 0

    def remove_unfinished(self) -> None:
        """Remove unfinished snapshots of a former process.

        Raises:
            SnapshotFailed: the file system refused.
        """
        with explained("read", self._directory):
            names = self._files.names(self._directory)
        for name in names:
            if name == NEXT_SNAPSHOT_NAME or name.startswith(INCOMING_PREFIX):
                self._remove(name)

    def _remove(self, name: str) -> None:
        path = join(self._directory, name)
        with explained("remove", path):
            self._files.remove(path)
