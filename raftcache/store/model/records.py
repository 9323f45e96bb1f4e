"""Records of keys and changes, their form in memory, and the digests that compare replicas.

- In memory a record is one ``bytes`` with a header and the value. As separate objects, a record,
  its value and its numbers take up to 150 bytes more. This form is never written to a file or sent,
  so it may change freely.
- The value of a record is a string or a collection. The ``len`` of either is its size in bytes.
- Digests use CRC-32 and integers, because ``hash`` differs between processes.
- Fields that a later version of commands has added count only if they are set, so that states of an
  earlier version keep their digests.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, repeat
from operator import add, getitem
from struct import Struct as Packer
from typing import Any, ClassVar, Final, NamedTuple, TypeAlias

import msgspec

from raftcache.checksum import crc32
from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES
from raftcache.store.collections.actions import CollectionType
from raftcache.store.collections.values import Collection

from .lanes import lanes_for, little_endian_numbers

NEVER: Final = 2**63
"""Later than any deadline."""
UNIX_TIME: Final = 2**63
"""From this value on, ``ttl_ms`` of a record is this plus a Unix time. Since version 5."""

UNKNOWN_KIND: Final = 0
"""The kind of a change from a snapshot of a version that does not have it."""
SET: Final = 1
DELETE: Final = 2
EXPIRE: Final = 3
EVICT: Final = 4
MESSAGE_BATCH: Final = 5
"""Like ``SET``, with several published messages as the value. Since version 8."""

MASK: Final = 2**64 - 1
"""Digests have 64 bits."""
MIX: Final = 0x9E3779B97F4A7C15
"""Odd, with well distributed bits: 2**64 divided by the golden ratio."""
_MIX_TIME: Final = 0xBF58476D1CE4E5B9  # similar constants, from splitmix64
_MIX_LIFETIME: Final = 0x94D049BB133111EB
_UNMIX_TIME: Final = pow(_MIX_TIME, -1, MASK + 1)
_UNMIX_LIFETIME: Final = pow(_MIX_LIFETIME, -1, MASK + 1)
pack_revisions = Packer("<QQQ").pack
_pack_lifetime = Packer("<QQ").pack


EPHEMERAL_INDEX_BYTES: Final = 150
"""The fixed size of a session's index of ephemeral keys. It counts as data."""
EPHEMERAL_KEY_BYTES: Final = 84
"""The size of each key in that index. Both sizes are measured; part of command version 3."""
LARGE_VALUE_BYTES: Final = 1024 * 1024
"""Results have room for one value above this size besides their limit; part of version 5."""


class MemoryCosts(msgspec.Struct, frozen=True, gc=False):
    """The memory of records, as a version of commands counts it.

    It depends on lengths and numbers only: ``sys.getsizeof`` differs between builds of Python.
    """

    record_bytes: int
    """Each record, besides its key and value."""
    deadline_bytes: int
    """Each deadline."""

    def of(self, records: int, deadlines: int) -> int:
        """Return the memory of this many records and deadlines, besides keys and values."""
        return self.record_bytes * records + self.deadline_bytes * deadlines


_MEMORY_COSTS: Final = {
    1: MemoryCosts(64, 0),
    3: MemoryCosts(216, 136),
    5: MemoryCosts(RECORD_BYTES, DEADLINE_BYTES),
}
"""By the version that introduced them. The newest are measured, to a few per cent."""


def memory_costs(command_version: int) -> MemoryCosts:
    """Return the formula of a cluster with this version."""
    return _MEMORY_COSTS[max(version for version in _MEMORY_COSTS if version <= command_version)]


class CollectionSummary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The history's summary of a collection. The elements would keep a whole tree in memory."""

    type: CollectionType
    length: int
    size: int

    @classmethod
    def of(cls, collection: Collection) -> "CollectionSummary":
        """Return the summary of a collection."""
        return cls(collection.type, collection.length, collection.size)

    def __len__(self) -> int:
        """Return its size in the history; part of version 7."""
        return 32


Value: TypeAlias = bytes | Collection | CollectionSummary
"""Only the records of the history have summaries, and only the others have collections."""


class Record(msgspec.Struct, frozen=True, gc=False):
    """The record of a key. Rare fields are in :class:`ExpiringRecord`."""

    value: Value
    mod_rev: int
    """The revision of the last change."""
    create_rev: int
    """The revision at which the key was created."""
    key_version: int
    """1 when created, and 1 more with every change."""
    deadline_ms: ClassVar[int] = 0
    """The cluster time at which the key expires; 0: never."""
    ttl_ms: ClassVar[int] = 0
    """How far a read extends the deadline; 0: it doesn't. Since version 3.

    A key whose deadline was given as a Unix time does not slide, and has :attr:`unix_ms` here."""
    session: ClassVar[int] = 0
    """The session that the key is bound to; 0: none. Since version 3."""

    @property
    def is_sliding(self) -> bool:
        """Whether a read extends the deadline."""
        return 0 < self.ttl_ms < UNIX_TIME

    @property
    def unix_ms(self) -> int | None:
        """The deadline as the Unix time that a client gave for it; None: it gave none."""
        return self.ttl_ms - UNIX_TIME if self.ttl_ms >= UNIX_TIME else None


class ExpiringRecord(Record, frozen=True, gc=False):
    """A record with a deadline or a session. See :func:`make_record`."""

    deadline_ms: int  # type: ignore[misc] # the many that have none have no room for it
    ttl_ms: int  # type: ignore[misc]
    session: int  # type: ignore[misc]


class RecordColumns(NamedTuple):
    """Many records, with one list for each field. The last three may be empty if all are 0."""

    values: list[Any]
    """Each is a :data:`Value`."""
    mod_revs: list[int]
    create_revs: list[int]
    key_versions: list[int]
    deadlines_ms: list[int]
    ttls_ms: list[int]
    sessions: list[int]

    @classmethod
    def of(cls, records: list[Record]) -> "RecordColumns":
        """Return the fields of ``records``."""
        deadlines_ms = [record.deadline_ms for record in records]
        ttls_ms = [record.ttl_ms for record in records]
        sessions = [record.session for record in records]
        return cls(
            [record.value for record in records],
            [record.mod_rev for record in records],
            [record.create_rev for record in records],
            [record.key_version for record in records],
            *_without_zeros(deadlines_ms, ttls_ms, sessions),
        )

    @classmethod
    def joined(cls, portions: list["RecordColumns"]) -> "RecordColumns":
        """Return the records of one or more portions."""
        if len(portions) == 1:
            return portions[0]
        whole = ((*portion[:4], *portion.lifetimes()) for portion in portions)
        columns = [list(chain.from_iterable(parts)) for parts in zip(*whole, strict=True)]
        return cls(*columns[:4], *_without_zeros(*columns[4:]))

    def select(self, choose: Callable[[list[Any]], Iterable[Any]]) -> "RecordColumns":
        """Return the records whose fields ``choose`` takes from each column."""
        columns = [list(choose(column)) if column else [] for column in self]
        return RecordColumns(*columns[:4], *_without_zeros(*columns[4:]))

    def records(self) -> list[Record]:
        """Return the records."""
        revisions = zip(self.mod_revs, self.create_revs, self.key_versions, strict=True)
        return list(map(make_record, self.values, revisions, *self.lifetimes()))

    def digests(self, keys: list[bytes]) -> list[int]:
        """Return the digests of the records, which have these keys."""
        values = self.values
        if not are_strings(values):
            values = [value if type(value) is bytes else _digested(value) for value in values]
        revisions = map(pack_revisions, self.mod_revs, self.create_revs, self.key_versions)
        digests = _fields_digests(keys, values, revisions, self.deadlines_ms)
        if self.ttls_ms or self.sessions:
            return list(map(_mix_lifetime, digests, *self.lifetimes()[1:]))
        return digests

    def lifetimes(self) -> list[list[int]]:
        """Return the last three lists in their full length."""
        zeros = [0] * len(self.values)
        return [self.deadlines_ms or zeros, self.ttls_ms or zeros, self.sessions or zeros]


def _without_zeros(*columns: list[int]) -> list[list[int]]:
    """Replace each column that has only zeros by an empty list."""
    return [column if any(column) else [] for column in columns]


KeySummary: TypeAlias = tuple[int, int, bytes]
"""The ``mod_rev`` of a key, the memory of its record, and the key: what eviction needs to know."""


class Change(msgspec.Struct, frozen=True, gc=False):
    """An entry of the history: ``key`` had the record ``before`` until revision ``rev``.

    ``kind`` is :data:`SET` or one of the others. The changes of a transaction share a revision.
    Each key occurs in it once, and they are never separated.
    """

    rev: int
    key: bytes
    before: Record | None
    kind: int


def are_strings(items: Iterable[object]) -> bool:
    """Return whether all of these values or packed records are plain ``bytes``."""
    return set(map(type, items)) <= {bytes}


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the first key after all keys with ``prefix``, or None if there is no such key."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else None


class Span(msgspec.Struct, frozen=True, gc=False):
    """The keys from ``start`` up to, but not including, ``end``; None: no end."""

    start: bytes
    end: bytes | None

    def __contains__(self, key: bytes) -> bool:
        """Return whether ``key`` is in the span."""
        return self.start <= key and (self.end is None or key < self.end)

    def overlaps(self, other: "Span") -> bool:
        """Return whether a key can be in both spans."""
        first = max(self.start, other.start)
        return first in self and first in other


def state_digest(digest_sum: int, store_rev: int, time_ms: int = 0) -> int:
    """Return the digest of a state from the sum of its records and its version.

    For version 1, which has no time, it is the sum alone, as before there were other versions.
    """
    return (digest_sum + store_rev * MIX + time_ms) & MASK


def version_digest(command_version: int) -> int:
    """Return the digest of the cluster's version; 0 for the first."""
    return command_version - 1 << 56


def make_record(
    value: Value,
    revisions: tuple[int, int, int],
    deadline_ms: int = 0,
    ttl_ms: int = 0,
    session: int = 0,
) -> Record:
    """Return a record; ``revisions`` are its ``mod_rev``, ``create_rev`` and ``key_version``."""
    if deadline_ms or ttl_ms or session:
        return ExpiringRecord(value, *revisions, deadline_ms, ttl_ms, session)
    return Record(value, *revisions)


def with_lifetime(record: Record, deadline_ms: int, ttl_ms: int = 0, session: int = 0) -> Record:
    """Return a record with the same value and revisions, and another deadline and session."""
    revisions = record.mod_rev, record.create_rev, record.key_version
    return make_record(record.value, revisions, deadline_ms, ttl_ms, session)


def summarized(record: Record) -> Record:
    """Return a record as the history keeps it: of a collection, only a summary."""
    value = record.value
    if not isinstance(value, Collection):
        return record
    return msgspec.structs.replace(record, value=CollectionSummary.of(value))


def record_digest(key: bytes, record: Record) -> int:
    """Return the 64-bit digest of one record."""
    value: Any = record.value
    if type(value) is not bytes:
        value = _digested(value)
    digest = fields_digest(
        key, value, record.mod_rev, record.create_rev, record.key_version, record.deadline_ms
    )
    if record.ttl_ms or record.session:
        return _mix_lifetime(digest, record.ttl_ms, record.session)
    return digest


def _digested(value: Collection) -> bytes:
    """Return the string that stands for a collection in the digest of its record."""
    return b"%s %d %d" % (value.type.encode(), value.length, value.digest)


def digest_with_lifetime(digest: int, before: Record, after: Record) -> int:
    """Return the digest of ``after`` from that of ``before``, without reading the value.

    The two differ only as by :func:`with_lifetime`. The steps that mix in these fields come last,
    and each can be reversed.
    """
    if before.ttl_ms or before.session:
        digest = (digest ^ digest >> 30 ^ digest >> 60) * _UNMIX_LIFETIME & MASK
        digest ^= crc32(_pack_lifetime(before.ttl_ms, before.session))
    if before.deadline_ms:
        digest = (digest ^ digest >> 31 ^ digest >> 62) * _UNMIX_TIME & MASK ^ before.deadline_ms
    if after.deadline_ms:
        mixed = (digest ^ after.deadline_ms) * _MIX_TIME & MASK
        digest = mixed ^ mixed >> 31
    return _mix_lifetime(digest, after.ttl_ms, after.session)


def _mix_lifetime(digest: int, ttl_ms: int, session: int) -> int:
    if not ttl_ms and not session:
        return digest
    mixed = (digest ^ crc32(_pack_lifetime(ttl_ms, session))) * _MIX_LIFETIME & MASK
    return mixed ^ mixed >> 30


def fields_digest(
    key: bytes, value: bytes, mod_rev: int, create_rev: int, key_version: int, deadline_ms: int
) -> int:
    """Return the digest of a record that is neither sliding nor ephemeral.

    Digests of records are added. Without the multiplication and the shift, differences could cancel
    out, for example if two records had swapped their revisions.
    """
    high = crc32(pack_revisions(mod_rev, create_rev, key_version), crc32(key))
    mixed = (high << 32 | crc32(value, high)) * MIX & MASK
    if not deadline_ms:
        return mixed ^ mixed >> 29
    mixed = (mixed ^ mixed >> 29 ^ deadline_ms) * _MIX_TIME & MASK
    return mixed ^ mixed >> 31


def _fields_digests(
    keys: list[bytes], values: list[bytes], revisions: Iterable[bytes], deadlines_ms: list[int]
) -> list[int]:
    """Return :func:`fields_digest` of many records, in two thirds of the time."""
    lanes = lanes_for(len(keys))
    highs = list(map(crc32, revisions, map(crc32, keys)))
    lasting = (lanes.join(highs) << 32 | lanes.join(map(crc32, values, highs))) * MIX & lanes.mask
    lasting ^= lasting >> 29
    if not deadlines_ms:
        return lanes.split(lasting)
    expiring = (lasting & lanes.mask ^ lanes.join(deadlines_ms)) * _MIX_TIME & lanes.mask
    digests = lanes.split(expiring ^ expiring >> 31)
    if all(deadlines_ms):
        return digests
    choices = zip(deadlines_ms, digests, lanes.split(lasting), strict=True)
    return [timed if deadline_ms else untimed for deadline_ms, timed, untimed in choices]


DIGEST_BYTES: Final = 8


def pack_digests(digests: Sequence[int]) -> bytes:
    """Return digests of 64 bits as bytes."""
    return struct.pack(f"<{len(digests)}Q", *digests)


def unpack_digests(packed: bytes) -> tuple[int, ...]:
    """Return the digests in these bytes."""
    return struct.unpack(f"<{len(packed) // DIGEST_BYTES}Q", packed)


_HEADER: Final = Packer("<QQQQQQIB")
"""``mod_rev``, ``create_rev``, ``key_version``, the digest, ``deadline_ms``, the time and the run
of the key's entry in the index of deadlines (0: it has none), and the length of the header."""
_EXTENSION: Final = Packer("<QQ")
"""``ttl_ms`` and ``session``. A header ends with them only if one of them is set."""
HEADER_BYTES: Final = _HEADER.size
_ROW_NUMBERS: Final = 7
_ROW_PADDING: Final = bytes(8 * _ROW_NUMBERS - HEADER_BYTES)
"""With this padding, consecutive headers are the rows of a table of 64-bit numbers."""
COPIED_BYTES_MAX: Final = 4096
"""A longer value stays an object of its own, so that reads need not copy it."""

pack_header: Final = _HEADER.pack
unpack_header: Final = _HEADER.unpack_from
unpack_summary: Final = Packer("<Q24xQ12xB").unpack_from
"""Returns ``mod_rev``, ``deadline_ms`` and the length of a header."""
_unpack_record: Final = Packer("<QQQ8xQ12xB").unpack_from


class LargeRecord(msgspec.Struct, frozen=True, gc=False):
    """A header, and a collection or a string of more than :data:`COPIED_BYTES_MAX`."""

    header: bytes
    value: Value

    def __len__(self) -> int:
        """Return the length of both, as for a record that is one ``bytes``."""
        return len(self.header) + len(self.value)


Packed: TypeAlias = bytes | LargeRecord


def pack(record: Record, digest: int, entry_ms: int = 0, run: int = 0) -> Packed:
    """Return a record with its digest and its entry in the index of deadlines."""
    value = record.value
    is_extended = record.ttl_ms or record.session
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
    if type(value) is bytes and len(value) <= COPIED_BYTES_MAX:
        return header + value
    return LargeRecord(header, value)


def with_value(header: bytes, value: Value) -> Packed:
    """Return the record with this header and value."""
    if type(value) is bytes and len(value) <= COPIED_BYTES_MAX:
        return header + value
    return LargeRecord(header, value)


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
    value: Value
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


def unpack_columns(records: list[Any]) -> RecordColumns:
    """Return the fields of packed records, without creating an object for each record."""
    starts: list[Any]
    try:
        starts = list(map(getitem, records, repeat(slice(HEADER_BYTES))))
        headers = records
    except TypeError:  # There is a LargeRecord.
        headers = [packed if type(packed) is bytes else packed.header for packed in records]
        starts = list(map(getitem, headers, repeat(slice(HEADER_BYTES))))
    rows = _ROW_PADDING.join([*starts, b""])
    numbers = little_endian_numbers(rows)
    mod_revs, create_revs, key_versions, deadlines_ms = (
        numbers[field::_ROW_NUMBERS].tolist() for field in (0, 1, 2, 4)
    )
    lengths = rows[HEADER_BYTES - 1 :: 8 * _ROW_NUMBERS]
    is_extended = lengths.count(HEADER_BYTES) < len(lengths)
    if headers is records and not is_extended:
        values = list(map(getitem, records, repeat(slice(HEADER_BYTES, None))))
    else:
        values = [
            packed[length:] if type(packed) is bytes else packed.value
            for packed, length in zip(records, lengths, strict=True)
        ]
    extensions = _unpack_extensions(headers, lengths) if is_extended else ([], [])
    lifetimes = _without_zeros(deadlines_ms, *extensions)
    return RecordColumns(values, mod_revs, create_revs, key_versions, *lifetimes)


def _unpack_extensions(headers: list[bytes], lengths: bytes) -> Iterable[list[int]]:
    """Return the columns ``ttls_ms`` and ``sessions``."""
    extensions = [
        _EXTENSION.unpack_from(header, HEADER_BYTES) if length > HEADER_BYTES else (0, 0)
        for header, length in zip(headers, lengths, strict=True)
    ]
    return map(list, zip(*extensions, strict=True))


def summarized_packed(packed: Packed | None) -> Packed | None:
    """Like :func:`summarized`, for the form in memory."""
    if type(packed) is LargeRecord and isinstance(value := packed.value, Collection):
        return LargeRecord(packed.header, CollectionSummary.of(value))
    return packed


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
