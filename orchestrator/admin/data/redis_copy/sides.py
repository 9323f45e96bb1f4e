"""The interfaces for reading the source of a copy and for writing to its destination.

The key of a row is the name that Redis clients use, without a database prefix.
"""

import time
from collections.abc import Iterator
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from ..files.rows import Row


class Chunk(NamedTuple):
    """Rows that were read together. A large collection continues in the next chunks."""

    rows: list[Row]
    read_at: float
    """The monotonic time of the read. The TTLs of the rows are relative to this time."""

    def current_rows(self) -> list[Row]:
        """Return the rows with the times to live that remain now."""
        age_ms = int((time.monotonic() - self.read_at) * 1_000)
        return [
            row if row.ttl_ms is None else replace(row, ttl_ms=max(1, row.ttl_ms - age_ms))
            for row in self.rows
        ]


class Reader(Protocol):
    """Reads a Redis server or a cluster."""

    def chunks(self, database: int) -> Iterator[Chunk]:
        """Yield the keys of a database, each once."""


class Writer(Protocol):
    """Writes to a Redis server or a cluster."""

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Write rows; return the names that were not written because they exist."""
