"""Receives a snapshot file from another node (Figure 13).

Bytes are accepted in order only, so one number tells the sender where to continue after a loss. The
snapshot is used only after :meth:`SnapshotReceiver.verify` has read the whole file from this disk.
"""

from contextlib import closing
from typing import Final

import msgspec

from raftcache.errors import MalformedFrames
from raftcache.raft.types import Index, Term

from .files import Files
from .snapshot_file import SnapshotOutput, SnapshotReader, StoredSnapshot, snapshot_name
from .snapshot_format import bad_snapshot

INCOMING_PREFIX: Final = "incoming-"

SNAPSHOT_BYTES_MAX: Final = 2**40
"""The maximum size of a snapshot file; a larger announcement is refused."""

_INTEGER_MAX: Final = 2**63 - 1


class SnapshotReceiver(SnapshotOutput):
    """Writes one announced snapshot. There may be one of each position at a time.

    The sender continues at ``written_bytes``, the length that was received without a gap.

    Args:
        files: the file system.
        directory: the node's directory.
        cluster_id: the cluster whose snapshot it must be.
        last_included_index: the announced position.
        last_included_term: likewise.
        size_bytes: the announced length of the file.
        check: the announced ``StoredSnapshot.check``. Another node's file of the same position has
            other bytes. If the receiver continued with those bytes, only the final check would find
            the mismatch.

    Raises:
        MalformedFrames: the announcement makes no sense.
        SnapshotFailed: the file can't be created.
    """

    def __init__(
        self,
        files: Files,
        directory: str,
        cluster_id: str,
        *,
        last_included_index: Index,
        last_included_term: Term,
        size_bytes: int,
        check: int,
    ) -> None:
        if not 1 <= size_bytes <= SNAPSHOT_BYTES_MAX:
            raise MalformedFrames(f"a snapshot of {size_bytes} bytes was announced")
        self.position = (last_included_index, last_included_term)
        if not all(1 <= number <= _INTEGER_MAX for number in self.position):
            raise MalformedFrames("a snapshot with a log position out of range was announced")
        super().__init__(files, directory, INCOMING_PREFIX + snapshot_name(*self.position))
        self.size_bytes = size_bytes
        self.check = check
        self._cluster_id = cluster_id
        self._stored: StoredSnapshot | None = None

    @property
    def complete(self) -> bool:
        """Whether all bytes have arrived; :meth:`verify` checks them."""
        return self.written_bytes == self.size_bytes

    def write(self, offset: int, data: bytes) -> int:
        """Write a piece of the file; return the offset of the next one.

        A piece after a gap is dropped. Of a piece that overlaps, only the new part is written.

        Raises:
            MalformedFrames: the piece lies outside the file; nothing was written.
            SnapshotFailed: the file system refused.
        """
        if offset < 0 or offset + len(data) > self.size_bytes:
            raise MalformedFrames(
                f"bytes {offset} to {offset + len(data)} of a snapshot of {self.size_bytes}"
            )
        new = data[self.written_bytes - offset :] if offset <= self.written_bytes else b""
        if new:
            with self._deleted_on_failure():
                self._append(new)
        return self.written_bytes

    def verify(self) -> StoredSnapshot:
        """Sync the file and read all of it; return it, under its unfinished name.

        Raises:
            CorruptRecord: the file is damaged; :meth:`abort` it and begin again.
            WrongDirectory: the file is another cluster's, or of a newer format.
            SnapshotFailed: the file system refused.
        """
        assert self.complete, "only a complete snapshot is verified"
        with self._deleted_on_failure():
            self._sync()
        with closing(SnapshotReader(self._files, self._path, self._cluster_id)) as reader:
            stored = reader.verify()
        meta = stored.meta
        if (meta.last_included_index, meta.last_included_term) != self.position:
            raise bad_snapshot(
                self._path, 0, "its log position differs from the announced position"
            )
        if (stored.size_bytes, stored.check) != (self.size_bytes, self.check):
            raise bad_snapshot(self._path, 0, "it is not the file that was announced")
        self._stored = stored
        return stored

    def publish(self) -> StoredSnapshot:
        """Give the verified snapshot its name, durably. After that, the log may restart there.

        Raises:
            SnapshotFailed: the file system refused.
        """
        assert self._stored is not None, "only a verified snapshot is published"
        with self._deleted_on_failure():
            path = self._publish(self._stored.meta)
        return msgspec.structs.replace(self._stored, path=path)
