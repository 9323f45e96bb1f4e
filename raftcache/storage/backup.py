"""Writes a backup: a snapshot file that has only the data that exists.

The snapshot is read once, slice by slice, and may come from another host. The first slice of the
backup depends on all records, and every checksum depends on the first slice. So the file is written
as a draft, and then completed in place, which needs no room for a second copy.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple

import msgspec

from raftcache.store.snapshots.backup import BackupFilter

from .files import OS_FILES
from .snapshot_file import SYNC_BYTES, SnapshotBytes, SnapshotReader, explained, read_slices
from .snapshot_format import (
    HEADER_BYTES_MAX,
    ChunkChain,
    SnapshotMeta,
    SnapshotTime,
    decode_snapshot_header,
    encode_snapshot_header,
)


class SnapshotStream(NamedTuple):
    """A snapshot whose slices can be read once."""

    cluster_id: str
    meta: SnapshotMeta
    slices: Iterator[bytes]


def stream_of(source: SnapshotBytes, name: str) -> SnapshotStream:
    """Begin to read the file of a snapshot. Errors call the file ``name``."""
    header = decode_snapshot_header(source.raw_read(0, HEADER_BYTES_MAX), name)
    return SnapshotStream(header.cluster_id, header.meta, read_slices(source, header, name))


def write_backup(
    snapshot: SnapshotStream, path: str, on_completing: Callable[[float], None] = lambda _: None
) -> None:
    """Write the data of a snapshot to a new file. After an error, the caller deletes the file.

    ``on_completing`` receives the share of the draft that is completed.

    Raises:
        RaftCacheError: the snapshot is damaged or of a newer release, or the file system refused.
    """
    # Early builds of 0.1.0 did not record when they took a snapshot.
    taken = snapshot.meta.taken or SnapshotTime(time.time_ns() // 1_000_000, 0)
    meta = msgspec.structs.replace(snapshot.meta, taken=taken)
    header = encode_snapshot_header(snapshot.cluster_id, meta)
    backup = BackupFilter(taken.cluster_ms)
    with explained("write", path):
        handle = OS_FILES.create(path)
        try:
            _write(handle, header, backup.draft(snapshot.slices), lambda _: None)
            with closing(SnapshotReader(OS_FILES, path, cluster_id=None)) as draft:
                # No slice grows, so only bytes that have been read are overwritten.
                slices = backup.complete(draft.slices())
                _write(handle, header, slices, lambda size: on_completing(size / draft.size_bytes))
        finally:
            OS_FILES.close(handle)


def _write(
    handle: int, header: bytes, slices: Iterable[bytes], on_written: Callable[[int], None]
) -> None:
    """Replace the content of a file from front to back, and report the length so far."""
    offset = 0
    with ThreadPoolExecutor(1) as disk:  # It stores a block while this thread makes the next.
        stored = disk.submit(lambda: None)
        for block in _blocks(header, slices):
            stored.result()
            stored = disk.submit(_store, handle, block, offset)
            offset += len(block)
            on_written(offset)
        stored.result()
    os.ftruncate(handle, offset)
    OS_FILES.sync(handle)


def _store(handle: int, block: bytes, offset: int) -> None:
    OS_FILES.write(handle, block, offset)
    OS_FILES.sync(handle)


def _blocks(header: bytes, slices: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the bytes of a snapshot file in blocks of about :data:`SYNC_BYTES`."""
    chunks = ChunkChain(int.from_bytes(header[-4:], "little"))
    block = bytearray(header)
    for payload in slices:
        for piece in chunks.encode(payload):
            block += piece
        if len(block) >= SYNC_BYTES:
            yield bytes(block)
            block.clear()
    yield bytes(block) + chunks.finish()[0]
