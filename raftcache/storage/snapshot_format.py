"""The format of snapshot files: a header, chunks, a trailer (docs/internals/storage-format.md).

Each checksum includes the previous one, from the header to the trailer. So a chunk is valid only at
its own place in its own file. Lengths are checked against their maximum before they are used.
"""

import struct
from collections.abc import Iterator
from typing import Final

import msgspec

from raftcache.checksum import crc32
from raftcache.common.formats.compressed_files import explain_compression
from raftcache.common.formats.rdb_files import explain_rdb, is_rdb
from raftcache.errors import CorruptRecord
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Index, Term

from .advice import other_format

FORMAT: Final = 2
"""The version of this file. A golden file of each version stays readable."""
FORMATS: Final = (1, 2)
"""The versions that can be read. Format 1 lacked fields of the configuration that have defaults."""

CHUNK_BYTES: Final = 64 * 1024
"""The most payload in one chunk; a longer slice is stored as several."""

SLICE_BYTES_MAX: Final = 256 * 1024 * 1024
"""More than any slice has: a file that claims a longer one is damaged."""

META_BYTES_MAX: Final = 1024 * 1024

_MAGIC: Final = b"RAFTCSNP"
_CHECKSUM_NAME: Final = b"crc32"
_END_MARK: Final = b"end\n"
_MORE: Final = 0x8000_0000
_INTEGER_MAX: Final = 2**63 - 1

_FIXED: Final = struct.Struct("<8sI8s16sI")
_CHECK: Final = struct.Struct("<I")
_LENGTH: Final = struct.Struct("<I")
_CHUNK: Final = struct.Struct("<II")
_COUNT: Final = struct.Struct("<Q")
_TRAILER: Final = struct.Struct("<IIQ4s")

FIXED_BYTES: Final = _FIXED.size
CHUNK_HEADER_BYTES: Final = _CHUNK.size
TRAILER_BYTES: Final = _TRAILER.size
HEADER_BYTES_MAX: Final = FIXED_BYTES + META_BYTES_MAX + _CHECK.size


class SnapshotTime(msgspec.Struct, frozen=True, array_like=True):
    """When a snapshot was taken, by two clocks."""

    wall_ms: int
    """Milliseconds since 1970."""
    cluster_ms: int
    """The cluster time, in which the deadlines of keys are given."""


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """The log position, configuration and revision of a snapshot (Figure 13)."""

    last_included_index: Index
    """The snapshot replaces all entries up to and including this index; at least 1."""
    last_included_term: Term
    """That entry's term."""
    configuration: Configuration
    """The latest one at or before that entry."""
    store_rev: int
    """The store's revision at that entry."""
    contents: int = 1
    """The version of the slices' content, which the store defines."""
    taken: SnapshotTime | None = None
    """None: unknown, and left out of the file. Releases that don't know the field ignore it."""


_encode_meta = msgspec.msgpack.Encoder().encode
_decode_meta = msgspec.msgpack.Decoder(SnapshotMeta).decode


class SnapshotHeader(msgspec.Struct, frozen=True):
    """The beginning of a snapshot file."""

    cluster_id: str
    """32 hexadecimal digits."""
    meta: SnapshotMeta
    length: int
    """Bytes of header; the first chunk begins there."""
    check: int
    """The header's checksum, with which the chain begins."""


def encode_snapshot_header(cluster_id: str, meta: SnapshotMeta) -> bytes:
    """Return the header of a snapshot file, which ends with its checksum."""
    encoded = _encode_meta(meta if meta.taken else msgspec.structs.astuple(meta)[:-1])
    assert len(encoded) <= META_BYTES_MAX, "a header is bounded"
    fields = _FIXED.pack(_MAGIC, FORMAT, _CHECKSUM_NAME, bytes.fromhex(cluster_id), len(encoded))
    return fields + encoded + _CHECK.pack(crc32(fields + encoded))


def decode_snapshot_header(data: bytes, path: str) -> SnapshotHeader:
    """Decode a snapshot's header from the first bytes of a file.

    Raises:
        CorruptRecord: the file is damaged, or not a snapshot.
        WrongDirectory: a newer version of the program wrote it.
    """
    if is_rdb(data):
        raise CorruptRecord(explain_rdb(path), path=path, offset=0)
    if reason := explain_compression(data, path):
        raise CorruptRecord(reason, path=path, offset=0)
    if len(data) < FIXED_BYTES or not data.startswith(_MAGIC):
        raise bad_snapshot(path, 0, "it has no snapshot header")
    _, version, checksum, cluster_id, length = _FIXED.unpack_from(data)
    end = FIXED_BYTES + length
    if length > META_BYTES_MAX or len(data) < end + _CHECK.size:
        raise bad_snapshot(path, 0, f"its header claims {length} bytes, more than there are")
    check = crc32(data[:end])
    if _CHECK.unpack_from(data, end) != (check,):
        raise bad_snapshot(path, 0, "the checksum of its header is wrong")
    if version not in FORMATS or checksum.rstrip(b"\0") != _CHECKSUM_NAME:
        raise other_format(path, version, FORMAT)
    try:
        meta = _decode_meta(data[FIXED_BYTES:end])
    except msgspec.DecodeError as error:
        raise bad_snapshot(path, FIXED_BYTES, f"its header can't be read ({error})") from error
    numbers = (meta.last_included_index, meta.last_included_term)
    if not all(1 <= number <= _INTEGER_MAX for number in numbers):
        raise bad_snapshot(path, FIXED_BYTES, "its log position is out of range")
    return SnapshotHeader(cluster_id.hex(), meta, end + _CHECK.size, check)


class ChunkChain:
    """The checksums of the chunks of a file that is written or read from front to back.

    Args:
        check: the header's checksum.
    """

    def __init__(self, check: int) -> None:
        self._chain = check
        self._count = 0

    def encode(self, payload: bytes) -> Iterator[bytes]:
        """Return the pieces of file that hold a slice, which must not be empty."""
        assert 0 < len(payload) <= SLICE_BYTES_MAX, "a slice holds something and is bounded"
        for start in range(0, len(payload), CHUNK_BYTES):
            part = payload[start : start + CHUNK_BYTES]
            yield self.add(part, more=start + CHUNK_BYTES < len(payload))
            yield part

    def add(self, part: bytes, *, more: bool) -> bytes:
        """Continue with the payload of a chunk; return the header that it must have at this place.

        ``more``: the slice continues in the next chunk.
        """
        length = len(part) | _MORE if more else len(part)
        self._chain = crc32(part, crc32(_LENGTH.pack(length), self._chain))
        self._count += 1
        return _CHUNK.pack(length, self._chain)

    def finish(self) -> tuple[bytes, int]:
        """Return the trailer, and the checksum of the whole file."""
        check = crc32(_COUNT.pack(self._count), crc32(_LENGTH.pack(0), self._chain))
        return _TRAILER.pack(0, check, self._count, _END_MARK), check


def decode_chunk_header(data: bytes) -> tuple[int, bool] | None:
    """Return the bytes of a chunk's payload, and ``more``; None if no chunk begins like this.

    The length is 0 where the trailer begins.
    """
    if len(data) < CHUNK_HEADER_BYTES:
        return None
    field, _ = _CHUNK.unpack(data)
    length = field & ~_MORE
    return (length, bool(field & _MORE)) if length <= CHUNK_BYTES else None


def check_in(trailer: bytes) -> int | None:
    """Return the checksum of the whole file; None if that is no trailer."""
    if len(trailer) != TRAILER_BYTES:
        return None
    zero, check, _, mark = _TRAILER.unpack(trailer)
    return int(check) if (zero, mark) == (0, _END_MARK) else None


def bad_snapshot(path: str, offset: int, why: str) -> CorruptRecord:
    """Return the error for a damaged snapshot: where, and why."""
    return CorruptRecord(f"{path} is damaged at byte {offset}: {why}", path=path, offset=offset)
