"""The form in which records are kept in memory: one ``bytes`` with a header and the value.

As separate objects, a record, its value and its numbers take up to 150 bytes more. This form is
never written to a file or sent, so it may change freely.
"""

from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import add
from struct import Struct as Packer
from typing import Final, TypeAlias

import msgspec

from .records import ExpiringRecord, Record, RecordColumns

_HEADER: Final = Packer("<QQQQQQIB")
"""``mod_rev``, ``create_rev``, ``key_version``, the digest, ``deadline_ms``, the time and the run
of the key's entry in the index of deadlines (0: it has none), and the length of the header."""
_EXTENSION: Final = Packer("<QQ")
"""``ttl_ms`` and ``session``. A header ends with them only if one of them is set."""
HEADER_BYTES: Final = _HEADER.size
COPIED_BYTES_MAX: Final = 4096
"""A longer value stays an object of its own, so that reads need not copy it."""

pack_header: Final = _HEADER.pack
unpack_header: Final = _HEADER.unpack_from
unpack_summary: Final = Packer("<Q24xQ12xB").unpack_from
"""Returns ``mod_rev``, ``deadline_ms`` and the length of a header."""
_unpack_record: Final = Packer("<QQQ8xQ12xB").unpack_from


class LargeRecord(msgspec.Struct, frozen=True, gc=False):
    """A header and a value of more than :data:`COPIED_BYTES_MAX`."""

    header: bytes
    value: bytes

    def __len__(self) -> int:
        """Return the length of both, as for a record that is one ``bytes``."""
        return len(self.header) + len(self.value)


Packed: TypeAlias = bytes | LargeRecord


def pack(record: Record, digest: int, entry_ms: int = 0, run: int = 0) -> Packed:
    """Return a record with its digest and its entry in the index of deadlines."""
    value, is_extended = record.value, record.ttl_ms or record.session
    header = pack_header(
        record.mod_rev,
        record.create_rev,
        record.key_version,
        digest,
        record.deadline_ms,
        entry_ms,
        run,
        HEADER_BYTES + _EXTENSION.size if is_extended else HEADER_BYTES,
    )
    if is_extended:
        header += _EXTENSION.pack(record.ttl_ms, record.session)
    return header + value if len(value) <= COPIED_BYTES_MAX else LargeRecord(header, value)


def pack_headers(columns: RecordColumns, digests: Sequence[int], run: int) -> Iterable[bytes]:
    """Return the headers of records whose deadlines get their entries in this run."""
    deadlines_ms, ttls_ms, sessions = columns.lifetimes()
    revisions = columns.mod_revs, columns.create_revs, columns.key_versions
    fields = *revisions, digests, deadlines_ms, deadlines_ms, repeat(run)
    if not columns.ttls_ms and not columns.sessions:
        return map(pack_header, *fields, repeat(HEADER_BYTES))
    extensions = [
        _EXTENSION.pack(ttl_ms, session) if ttl_ms or session else b""
        for ttl_ms, session in zip(ttls_ms, sessions, strict=True)
    ]
    lengths = [HEADER_BYTES + len(extension) for extension in extensions]
    return map(add, map(pack_header, *fields, lengths), extensions)


def unpack(packed: Packed) -> Record:
    """Return the record."""
    if isinstance(packed, bytes):
        mod_rev, create_rev, key_version, deadline_ms, length = _unpack_record(packed)
        header, value = packed, packed[length:]
    else:
        header, value = packed.header, packed.value
        mod_rev, create_rev, key_version, deadline_ms, length = _unpack_record(header)
    if length > HEADER_BYTES:
        ttl_ms, session = _EXTENSION.unpack_from(header, HEADER_BYTES)
        return ExpiringRecord(value, mod_rev, create_rev, key_version, deadline_ms, ttl_ms, session)
    if deadline_ms:
        return ExpiringRecord(value, mod_rev, create_rev, key_version, deadline_ms, 0, 0)
    return Record(value, mod_rev, create_rev, key_version)


def header_of(packed: Packed) -> tuple[int, ...]:
    """Return the fields that every header has."""
    return unpack_header(packed if isinstance(packed, bytes) else packed.header)


def with_entry(packed: Packed, entry_ms: int, run: int) -> Packed:
    """Return the same record with another entry in the index of deadlines."""
    *fields, _, _, length = header_of(packed)
    start = pack_header(*fields, entry_ms, run, length)
    if isinstance(packed, bytes):
        return start + packed[HEADER_BYTES:]
    return LargeRecord(start + packed.header[HEADER_BYTES:], packed.value)
