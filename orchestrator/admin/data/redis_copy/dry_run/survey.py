"""Measures the keys during a dry run, and groups them by what matters for eviction."""

import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftcache.job_systems.names import CACHE_TYPES, JobNames
from raftcache.operations import PINNED_SUFFIX, REDIS_PREFIXES
from raftcache.settings import LimitSettings

from .....display import counted, shorten
from .....units import format_size, write_size
from ...capacity import Memory, memory_bytes
from ...files.rows import Row
from ..cluster_side import VALUE_BYTES_MAX
from ..findings import Findings
from ..redis_source import LARGE_VALUE

_REQUEST_EXTRA_BYTES: Final = 2_048
"""The size of a request without its value, also for a key of 200 bytes in a job database."""


class KeyKind(NamedTuple):
    """The properties of a key that decide whether it may be evicted, and whether it should be."""

    source: int
    destination: int
    expires: bool
    is_value: bool
    """Whether the key is a string or a hash, as cached values are and queues are not."""
    belongs_to_jobs: bool
    is_protected: bool
    """Whether the key is pinned, or covered by the present ``cache.never_evict``."""


@dataclass(slots=True)
class Amount:
    """A number of keys, with their memory and the name of one key."""

    keys: int = 0
    size_bytes: int = 0
    example: bytes = b""

    def add(self, keys: int, size_bytes: int, example: bytes) -> None:
        """Count further keys."""
        self.keys += keys
        self.size_bytes += size_bytes
        self.example = self.example or example

    def __str__(self) -> str:
        """Return the amount for messages."""
        name = shorten(self.example.decode(errors="replace"))
        return f"{counted(self.keys, 'key')} ({format_size(self.size_bytes)}, such as {name!r})"


def total_of(amounts: Iterable[Amount]) -> Amount:
    """Return the sum of amounts, with the example of the largest amount."""
    total = Amount()
    for amount in sorted(amounts, key=lambda amount: -amount.size_bytes):
        total.add(amount.keys, amount.size_bytes, amount.example)
    return total


class Survey:
    """The destination of a dry run, which measures the keys instead of writing them.

    The attributes are indexed by the databases of the cluster, not by those of the source.
    """

    def __init__(
        self, settings: LimitSettings, findings: Findings, scratch: sqlite3.Connection
    ) -> None:
        self.memory: Memory = Counter()
        self.job_names: defaultdict[int, JobNames] = defaultdict(JobNames)
        self.largest_bytes = 0
        self.value_bytes_max = min(
            settings.value_bytes, settings.request_bytes - _REQUEST_EXTRA_BYTES
        )
        self._settings = settings
        self._findings = findings
        self._scratch = scratch
        self._source = 0
        self._key_bytes = 0
        """The memory of the parts that have arrived of the current key."""
        scratch.execute("CREATE TABLE surveyed (source, destination, name, type, expires, size)")

    @property
    def job_systems(self) -> dict[int, list[str]]:
        """The job systems of each database that seems to hold jobs."""
        found = sorted(self.job_names.items())
        return {database: sorted(names.systems) for database, names in found if names.systems}

    def accepts(self, size: int) -> bool:
        """Return whether the cluster could be configured to store a value of this size.

        Such a value counts towards the required memory, even if the current limit is lower.
        """
        if size > VALUE_BYTES_MAX - _REQUEST_EXTRA_BYTES:
            self._findings.warn(
                f"no setting allows a value of {write_size(VALUE_BYTES_MAX)} or more"
            )
            return False
        return True

    def on_key(self, source: int, name: bytes, largest_bytes: int) -> None:
        """Note the database of the following rows, and report a key that needs a higher limit."""
        self._source = source
        self.largest_bytes = max(self.largest_bytes, largest_bytes)
        if largest_bytes > self.value_bytes_max:
            self._findings.add(LARGE_VALUE, source, name, f"{largest_bytes:,} bytes")

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Count rows instead of writing them."""
        keys = []
        for row in rows:
            key_type, members = (row.part.type, row.part.members) if row.part else ("string", [])
            self.job_names[database].learn(row.key, key_type, members)
            self._key_bytes += memory_bytes(row, REDIS_PREFIXES[database])
            if row.is_last:
                expires = row.ttl_ms is not None
                keys.append((self._source, database, row.key, key_type, expires, self._key_bytes))
                self.memory[database] += self._key_bytes
                self._key_bytes = 0
        self._scratch.executemany("INSERT INTO surveyed VALUES (?, ?, ?, ?, ?, ?)", keys)
        return []

    def count_kinds(self) -> dict[KeyKind, Amount]:
        """Return the amount of each kind of key, after all keys were read.

        The keys are kept on disk until then, because the last key may reveal a job system.
        """
        amounts: defaultdict[KeyKind, Amount] = defaultdict(Amount)
        protected = self._settings.protected_prefixes
        rows = self._scratch.execute("SELECT * FROM surveyed")
        for source, database, name, key_type, expires, size in rows:
            is_pinned = name.endswith(PINNED_SUFFIX) and not expires
            kind = KeyKind(
                source,
                database,
                expires=bool(expires),
                is_value=key_type in CACHE_TYPES,
                belongs_to_jobs=self.job_names[database].owns(name, key_type),
                is_protected=is_pinned or (REDIS_PREFIXES[database] + name).startswith(protected),
            )
            amounts[kind].add(1, size, name)
        return amounts
