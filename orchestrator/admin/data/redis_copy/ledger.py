"""Keeps a fingerprint of each key on disk, to compare both sides with what was copied.

The fingerprints are partitioned by the hash of their names, so two ledgers can be compared in
memory, one partition at a time. That avoids a random access to the disk for each key.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from itertools import count, repeat
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from ..files.group_records import Group
from ..files.parts import Part
from ..files.rows import Row
from .sides import Chunk

PARTITIONS: Final = 1_024
BUFFER_BYTES: Final = 8 * 1024 * 1024
"""A ledger writes its new fingerprints to disk when they take this much memory."""
_FINGERPRINT_BYTES: Final = 200
"""The approximate memory of a fingerprint, without the bytes of its name."""
_DIGEST_MASK: Final = 2**63 - 1
_encode: Final = msgspec.msgpack.Encoder().encode


class Fingerprint(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The content and the expiry of a key. It is valid only within this process."""

    database: int
    """The database from which the key was read."""
    name: bytes
    digest: int
    deadline: float | None
    """The monotonic time at which the key expires."""
    was_kept: bool
    """Whether the destination already had a key with this name, and kept it."""
    groups_digest: int | None = None
    counters_digest: int | None = None
    """These two digests of a stream are None if its server is too old or hides the data."""


_decode: Final = msgspec.msgpack.Decoder(list[Fingerprint]).decode


class Fingerprinter:
    """Computes a digest of each key's value in one database.

    The digest depends neither on how the value is split into rows, nor on the order of a set's
    members.
    """

    def __init__(self, database: int) -> None:
        self._database = database
        self._sum = self._groups_sum = self._counters_sum = 0

    def completed_by(self, chunk: Chunk, kept: Container[bytes] = ()) -> Iterator[Fingerprint]:
        """Add a chunk's rows, and yield a fingerprint for each key that is now complete.

        ``kept`` has the names of the existing keys that the destination has kept.
        """
        for row in chunk.rows:
            self._sum += _digest(row)
            if row.part and row.part.groups:
                self._add_groups(row.part)
            if row.is_last:
                deadline = None if row.ttl_ms is None else chunk.read_at + row.ttl_ms / 1_000
                digest = self._sum & _DIGEST_MASK
                key = Fingerprint(self._database, row.key, digest, deadline, row.key in kept)
                yield self._with_stream_digests(key, row.part) if row.part else key
                self._sum = self._groups_sum = self._counters_sum = 0

    def _add_groups(self, part: Part) -> None:
        """Add the records of consumer groups, without their idle times, which keep growing."""
        for record in part.groups:
            if isinstance(record, Group):
                self._counters_sum += hash(_encode(record))
                self._groups_sum += hash(_encode(replace(record, entries_read=None)))
            else:
                self._groups_sum += hash(_encode(replace(record, idle_ms=0)))

    def _with_stream_digests(self, key: Fingerprint, last: Part) -> Fingerprint:
        if last.counters or last.groups_offset:
            key = replace(key, groups_digest=self._groups_sum & _DIGEST_MASK)
        if last.counters:
            digest = self._counters_sum + hash(_encode(last.counters))
            key = replace(key, counters_digest=digest & _DIGEST_MASK)
        return key


def _digest(row: Row) -> int:
    """Return a sum of Python's hashes of bytes, which are SipHash."""
    if (part := row.part) is None:
        return hash(row.value)
    values: Any = part.values or repeat(None)
    if part.type == "list":
        values = count(part.offset)
    elif part.type == "set":
        values = repeat(None)
    elif part.type == "zset":
        values = (score + 0.0 for score in part.values)  # Redis may store -0 as 0.
    digest = sum(map(hash, map(_encode, zip(part.members, values, strict=False))))
    return digest + (hash(part.type.encode() + part.last_id) if row.is_last else 0)


class Ledger:
    """The fingerprints from one pass over the keys, by their database at the destination.

    A new instance discards the previous ledger with the same name.
    """

    def __init__(self, scratch: sqlite3.Connection, name: str) -> None:
        self.destinations: set[int] = set()
        self._scratch = scratch
        self._name = name
        self._buffers: defaultdict[tuple[int, int], list[Fingerprint]] = defaultdict(list)
        self._buffered_bytes = 0
        scratch.execute("CREATE TABLE IF NOT EXISTS ledgers (name, db, number, fingerprints)")
        scratch.execute("CREATE INDEX IF NOT EXISTS partitions ON ledgers (name, db, number)")
        scratch.execute("DELETE FROM ledgers WHERE name = ?", (name,))

    def add(self, destination: int, keys: Iterable[Fingerprint]) -> None:
        """Record keys."""
        self.destinations.add(destination)
        for key in keys:
            self._buffers[destination, hash(key.name) % PARTITIONS].append(key)
            self._buffered_bytes += _FINGERPRINT_BYTES + len(key.name)
        if self._buffered_bytes >= BUFFER_BYTES:
            self._flush()

    def partition(self, destination: int, number: int) -> list[Fingerprint]:
        """Return the keys in one of the ``PARTITIONS`` of a database."""
        query = "SELECT fingerprints FROM ledgers WHERE name = ? AND db = ? AND number = ?"
        keys = []
        for (encoded,) in self._scratch.execute(query, (self._name, destination, number)):
            keys += _decode(encoded)
        return keys + self._buffers.get((destination, number), [])

    def _flush(self) -> None:
        rows = ((self._name, *place, _encode(keys)) for place, keys in self._buffers.items())
        self._scratch.executemany("INSERT INTO ledgers VALUES (?, ?, ?, ?)", rows)
        self._buffers.clear()
        self._buffered_bytes = 0
