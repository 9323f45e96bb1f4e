"""Snapshot files: written slice by slice, read back with every byte checked (§7, Figure 13).

Rules: a snapshot gets its name only when all of it is on disk, so a file under that name is whole
or damaged, never unfinished. What goes wrong here costs the snapshot, never the node:
the log still holds what the snapshot would have replaced. One thread at a time uses an object.
"""

import contextlib
import errno
import re
from collections.abc import Iterator
from typing import Final, Protocol

import msgspec

from raftcache.errors import CorruptRecord, StorageError, WrongDirectory
from raftcache.raft.types import Index, Term
from raftcache.store.snapshots.format import CorruptSnapshot

from .files import Files, is_same_file, join
from .snapshot_format import (
    CHUNK_HEADER_BYTES,
    HEADER_BYTES_MAX,
    SLICE_BYTES_MAX,
    TRAILER_BYTES,
    ChunkChain,
    SnapshotHeader,
    SnapshotMeta,
    bad_snapshot,
    check_in,
    decode_chunk_header,
    decode_snapshot_header,
    encode_snapshot_header,
)

NEXT_SNAPSHOT_NAME: Final = "snapshot-next.tmp"

SYNC_BYTES: Final = 1024 * 1024
"""How much is written between two syncs: a long sync would delay the syncs of the log."""

BLOCK_BYTES: Final = 256 * 1024
"""How much is read or written at a time."""
_NAME: Final = re.compile(r"snapshot-(\d{20})-(\d{1,20})")


class SnapshotFailed(StorageError):  # noqa: N818 - as its siblings in errors.py are named
    """A snapshot could not be written or read. The node continues without it."""


class StoredSnapshot(msgspec.Struct, frozen=True):
    """A snapshot on disk, complete."""

    meta: SnapshotMeta
    path: str
    size_bytes: int
    """Length of the file."""
    check: int
    """A checksum of the whole file, which identifies it together with its length."""


class SnapshotBytes(Protocol):
    """The bytes of a snapshot file, which may be on another host."""

    path: str
    """What messages call the file."""
    size_bytes: int

    def raw_read(self, offset: int, count: int) -> bytes:
        """Return up to ``count`` bytes from ``offset`` on, unchecked."""


def snapshot_name(index: Index, term: Term) -> str:
    """Return the file name of the snapshot that ends with this entry."""
    return f"snapshot-{index:020d}-{term}"


def snapshot_position(name: str) -> tuple[Index, Term] | None:
    """Return the index and term that a file name stands for; None for another file."""
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    index, term = int(match[1]), int(match[2])
    return (index, term) if snapshot_name(index, term) == name else None


class SnapshotOutput:
    """A snapshot file that is written from front to back, under another name until it is complete.

    After ``SnapshotFailed`` the file is deleted, and the object can't be used any more.

    Raises:
        SnapshotFailed: the file can't be created.
    """

    def __init__(self, files: Files, directory: str, name: str) -> None:
        self.written_bytes = 0
        """Length of the file so far."""
        self._files = files
        self._directory = directory
        self._path = join(directory, name)
        self._unsynced_bytes = 0
        self._handle: int | None = None
        with self._deleted_on_failure():
            self._handle = files.create(self._path)

    def abort(self) -> None:
        """Delete the unfinished snapshot, unless its path now leads to another file."""
        is_own = self._handle is None or is_same_file(self._files, self._handle, self._path)
        with contextlib.suppress(OSError):
            self._close()
        if is_own:
            with contextlib.suppress(OSError):
                self._files.remove(self._path)

    def _append(self, data: bytes) -> None:
        assert self._handle is not None, "a snapshot that ended is not written to"
        self._files.write(self._handle, data, self.written_bytes)
        self.written_bytes += len(data)
        self._unsynced_bytes += len(data)
        if self._unsynced_bytes >= SYNC_BYTES:
            self._sync()

    def _sync(self) -> None:
        assert self._handle is not None, "a snapshot that ended is not synced"
        self._files.sync(self._handle)
        self._unsynced_bytes = 0

    def _publish(self, meta: SnapshotMeta) -> str:
        """Give the complete, synced file its name, durably; return the new path.

        After an ``OSError`` it has its name, or not; in either case it is harmless.
        """
        assert self._handle is not None, "a snapshot that ended is not published"
        if not is_same_file(self._files, self._handle, self._path):
            raise OSError(errno.ESTALE, "it was moved or replaced meanwhile")
        self._close()
        name = snapshot_name(meta.last_included_index, meta.last_included_term)
        published = join(self._directory, name)
        self._files.rename(self._path, published)
        self._files.sync_directory(self._directory)
        return published

    def _close(self) -> None:
        if self._handle is not None:
            handle, self._handle = self._handle, None
            self._files.close(handle)

    @contextlib.contextmanager
    def _deleted_on_failure(self) -> Iterator[None]:
        try:
            with explained("write", self._path):
                yield
        except SnapshotFailed:
            self.abort()
            raise


class SnapshotWriter(SnapshotOutput):
    """Writes one snapshot of this node. There may be one at a time in a directory."""

    def __init__(self, files: Files, directory: str, cluster_id: str, meta: SnapshotMeta) -> None:
        super().__init__(files, directory, NEXT_SNAPSHOT_NAME)
        self._meta = meta
        header = encode_snapshot_header(cluster_id, meta)
        self._chunks = ChunkChain(int.from_bytes(header[-4:], "little"))
        self._block = bytearray(header)
        """What is written next, as one block."""

    def add(self, payload: bytes) -> None:
        """Append a slice; a reader gets the same slices in the same order.

        Raises:
            SnapshotFailed: the file system refused.
        """
        if block := self.encode(payload, BLOCK_BYTES):
            self.write(block)

    def encode(self, payload: bytes, block_bytes: int) -> bytes:
        """Do the first half of :meth:`add`, which never waits for the disk.

        Return the next block for :meth:`write`, or nothing if the block is not full yet. Another
        thread may write earlier blocks meanwhile.
        """
        for piece in self._chunks.encode(payload):
            self._block += piece
        if len(self._block) < block_bytes:
            return b""
        block = bytes(self._block)
        self._block.clear()
        return block

    def write(self, block: bytes) -> None:
        """Append the next block to the file.

        Raises:
            SnapshotFailed: the file system refused.
        """
        with self._deleted_on_failure():
            self._append(block)

    def finish(self) -> StoredSnapshot:
        """Make the snapshot durable and give it its name.

        Raises:
            SnapshotFailed: the file system refused.
        """
        trailer, check = self._chunks.finish()
        with self._deleted_on_failure():
            self._append(bytes(self._block) + trailer)
            self._sync()
            path = self._publish(self._meta)
        return StoredSnapshot(self._meta, path, self.written_bytes, check)


class SnapshotReader:
    """Reads a snapshot file, slice by slice or as raw bytes for another node.

    The file may lose its name meanwhile; it stays readable until :meth:`close`.

    Args:
        files: the file system.
        path: the file.
        cluster_id: the expected cluster; None for any cluster.

    Raises:
        CorruptRecord: the file is damaged.
        WrongDirectory: the file is another cluster's, or of a newer format.
        SnapshotFailed: the file can't be read.
    """

    meta: SnapshotMeta
    cluster_id: str
    size_bytes: int
    """Length of the file."""
    check: int
    """See :attr:`StoredSnapshot.check`; proved by :meth:`verify`."""

    def __init__(self, files: Files, path: str, cluster_id: str | None) -> None:
        self.path = path
        self._files = files
        with _reading(path, 0):
            self._handle = files.open(path, write=False)
        try:
            self._read_ends(cluster_id)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the file."""
        self._files.close(self._handle)

    def raw_read(self, offset: int, count: int) -> bytes:
        """Return up to ``count`` bytes of the file from ``offset`` on, unchecked.

        Raises:
            CorruptRecord: the disk can't read them.
            SnapshotFailed: the file system refused.
        """
        with _reading(self.path, offset):
            return self._files.read(self._handle, count, offset)

    def slices(self) -> Iterator[bytes]:
        """Yield what was added, in order; complete only when the iterator has ended.

        Raises:
            CorruptRecord: a byte is not as it was written.
            SnapshotFailed: the file system refused.
        """
        return read_slices(self, self._header, self.path)

    def verify(self) -> StoredSnapshot:
        """Read the whole file, and return its description.

        Raises:
            CorruptRecord: a byte is not as it was written.
            SnapshotFailed: the file system refused.
        """
        for _ in self.slices():
            pass
        return StoredSnapshot(self.meta, self.path, self.size_bytes, self.check)

    def _read_ends(self, cluster_id: str | None) -> None:
        with _reading(self.path, 0):
            self.size_bytes = self._files.size(self._handle)
        header = decode_snapshot_header(self.raw_read(0, HEADER_BYTES_MAX), self.path)
        if cluster_id not in (None, header.cluster_id):
            raise WrongDirectory(
                f"{self.path} belongs to cluster {header.cluster_id}, not to {cluster_id}: "
                f"put the file back where it came from"
            )
        end = max(header.length, self.size_bytes - TRAILER_BYTES)
        check = check_in(self.raw_read(end, TRAILER_BYTES))
        if check is None:
            raise bad_snapshot(self.path, end, "its end is missing")
        self.meta = header.meta
        self.cluster_id = header.cluster_id
        self.check = check
        self._header = header


def read_slices(source: SnapshotBytes, file_header: SnapshotHeader, path: str) -> Iterator[bytes]:
    """Yield the slices that follow a file's header, as :meth:`SnapshotReader.slices` does."""
    chunks = ChunkChain(file_header.check)
    cursor = _Cursor(source, file_header.length)
    parts: list[bytes] = []
    parts_bytes = 0
    while True:
        start = cursor.offset
        header = cursor.take(CHUNK_HEADER_BYTES)
        if (fields := decode_chunk_header(header)) is None:
            raise bad_snapshot(path, start, "no chunk begins here")
        length, more = fields
        if length == 0:
            break
        payload = cursor.take(length)
        if chunks.add(payload, more=more) != header:
            raise bad_snapshot(path, start, "the checksum of a chunk is wrong")
        parts.append(payload)
        parts_bytes += len(payload)
        if parts_bytes > SLICE_BYTES_MAX:
            raise bad_snapshot(path, start, "a slice has no end")
        if not more:
            yield payload if len(parts) == 1 else b"".join(parts)
            parts.clear()
            parts_bytes = 0
    # The header with length 0 is the beginning of the trailer, which is read as a whole.
    trailer = source.raw_read(start, TRAILER_BYTES)
    if parts or trailer != chunks.finish()[0] or start + TRAILER_BYTES != source.size_bytes:
        raise bad_snapshot(path, start, "it does not end as it was written")


class _Cursor:
    """Reads a file sequentially, in blocks. No byte is read twice, because it may be downloaded."""

    def __init__(self, reader: SnapshotBytes, offset: int) -> None:
        self._reader = reader
        self._block = b""
        self._position = 0
        self.offset = offset

    def take(self, count: int) -> bytes:
        """Return the next ``count`` bytes; fewer at the end of the file."""
        end = self._position + count
        if end > len(self._block):
            rest = self._block[self._position :]
            more = self._reader.raw_read(self.offset + len(rest), max(count, BLOCK_BYTES))
            self._block = rest + more
            self._position = 0
            end = count
        taken = self._block[self._position : end]
        self._position = end
        self.offset += len(taken)
        return taken


@contextlib.contextmanager
def explained(verb: str, path: str) -> Iterator[None]:
    """Raise ``SnapshotFailed`` if the file system refuses to do this with a snapshot."""
    try:
        yield
    except OSError as error:
        raise SnapshotFailed(f"could not {verb} {path}: {error.strerror or error}") from error


@contextlib.contextmanager
def naming_damage(path: str) -> Iterator[None]:
    """Turn the store's error about an inconsistent snapshot into an error that names the file."""
    try:
        yield
    except CorruptSnapshot as error:
        raise CorruptRecord(f"{path} is damaged: {error}", path=path, offset=0) from error


@contextlib.contextmanager
def _reading(path: str, offset: int) -> Iterator[None]:
    """Report a sector that can't be read as damage."""
    with explained("read", path):
        try:
            yield
        except OSError as error:
            if error.errno == errno.EIO:
                raise bad_snapshot(path, offset, "the disk can't read it") from error
            raise
