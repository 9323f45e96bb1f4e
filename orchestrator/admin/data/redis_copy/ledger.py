"""Remembers a fingerprint of each copied key on disk, to compare both sides with it afterwards."""

import sqlite3
from collections.abc import Iterator
from itertools import count, repeat
from typing import Any, Final, NamedTuple

import msgspec

from ..files.rows import Row
from .sides import Chunk

_DIGEST_MASK: Final = 2**63 - 1
_encode: Final = msgspec.msgpack.Encoder().encode


class Fingerprint(NamedTuple):
    """The content and the expiry of a key. It is valid only within this process."""

    name: bytes
    digest: int
    deadline: float | None
    """The monotonic time at which the key expires."""


class Entry(NamedTuple):
    """A key as it was read for the copy."""

    source: int
    digest: int
    deadline: float | None
    was_kept: bool
    """Whether the destination already had a key with this name, and kept it."""


class Fingerprinter:
    """Computes a digest of each key's value.

    The digest depends neither on how the value is split into rows, nor on the order of a set's
    members.
    """

    def __init__(self) -> None:
        self._sum = 0

    def completed_by(self, chunk: Chunk) -> Iterator[Fingerprint]:
        """Add a chunk's rows, and yield a fingerprint for each key that is now complete."""
        for row in chunk.rows:
            self._sum += _digest(row)
            if row.is_last:
                deadline = None if row.ttl_ms is None else chunk.read_at + row.ttl_ms / 1_000
                yield Fingerprint(row.key, self._sum & _DIGEST_MASK, deadline)
                self._sum = 0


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
    """The copied keys, by their database at the destination and their name."""

    def __init__(self, scratch: sqlite3.Connection) -> None:
        self._scratch = scratch
        self._pass = 0
        scratch.execute(
            "CREATE TABLE ledger (db, name, digest, deadline, source, was_kept, seen_in_pass,"
            " PRIMARY KEY (db, name)) WITHOUT ROWID"
        )

    def add(self, source: int, destination: int, key: Fingerprint, *, was_kept: bool) -> None:
        """Record a key."""
        statement = "INSERT INTO ledger VALUES (?, ?, ?, ?, ?, ?, 0)"
        self._scratch.execute(statement, (destination, *key, source, was_kept))

    def find(self, destination: int, name: bytes) -> Entry | None:
        """Return the entry of a key."""
        query = "SELECT source, digest, deadline, was_kept FROM ledger WHERE db = ? AND name = ?"
        found = self._scratch.execute(query, (destination, name)).fetchone()
        return None if found is None else Entry(*found)

    def begin_pass(self) -> None:
        """Treat all keys as not seen."""
        self._pass += 1

    def mark_seen(self, destination: int, name: bytes) -> None:
        """Record that this pass has found a key."""
        statement = "UPDATE ledger SET seen_in_pass = ? WHERE db = ? AND name = ?"
        self._scratch.execute(statement, (self._pass, destination, name))

    def unseen(self, alive_at: float) -> Iterator[tuple[int, int, bytes, bool]]:
        """Yield the copied keys that the current comparison pass has not found.

        Keys that expire by ``alive_at`` are skipped. Each item has the source database, the
        destination database, the key's name, and whether the destination kept its existing key.
        """
        query = (
            "SELECT source, db, name, was_kept FROM ledger"
            " WHERE seen_in_pass != ? AND (deadline IS NULL OR deadline > ?)"
        )
        return self._scratch.execute(query, (self._pass, alive_at))
