"""Detects names of keys that occur twice, in the pages of a scan or in several databases."""

import sqlite3
from itertools import repeat


class NameRegistry:
    """Remembers on disk where each name first occurred. Such an origin is any number.

    A new instance discards the names in its table.
    """

    def __init__(self, scratch: sqlite3.Connection, table: str) -> None:
        self._scratch = scratch
        self._insertion = f"INSERT OR IGNORE INTO {table} VALUES (?, ?)"  # noqa: S608 - our name
        self._query = f"SELECT origin FROM {table} WHERE name = ?"  # noqa: S608 - our name
        scratch.execute(
            f"CREATE TABLE IF NOT EXISTS {table} (name PRIMARY KEY, origin) WITHOUT ROWID"
        )
        scratch.execute(f"DELETE FROM {table}")  # noqa: S608 - our name

    def add(self, names: list[bytes], origin: int) -> dict[bytes, int]:
        """Record names; return the first origin of each name that has occurred elsewhere."""
        # The module sqlite3 searches for an adapter for each bytes object, but not for a bytearray.
        rows = zip(map(bytearray, names), repeat(origin))
        if self._scratch.executemany(self._insertion, rows).rowcount == len(names):
            return {}
        origins = {
            name: self._scratch.execute(self._query, (name,)).fetchone()[0] for name in names
        }
        return {name: first for name, first in origins.items() if first != origin}
