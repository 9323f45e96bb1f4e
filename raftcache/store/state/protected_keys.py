"""The number and the size of the keys under the prefixes of ``cache.never_evict``.

These totals are not replicated, because each node has its own setting, which can change at any
time. After a change, a background scan counts the existing keys in steps. A write updates the
totals only if the scan has already passed its key.
"""

from collections.abc import Sequence
from itertools import compress
from operator import add
from typing import Final

import msgspec

from raftcache.operations import REDIS_PREFIXES
from raftcache.store.model.records import RecordColumns, Span, prefix_end

from .backlog import BacklogIndex

DATABASE_PART: Final = slice(len(REDIS_PREFIXES[0]))
"""This prefix of a key is long enough to identify its database."""


class DatabaseTotals(msgspec.Struct):
    """The number and the size of the protected keys in one job database."""

    database: int
    keys: int = 0
    timed_keys: int = 0
    payload: int = 0


class ProtectedKeys:
    """Totals of the protected keys that are neither ephemeral nor pinned."""

    def __init__(self, prefixes: tuple[bytes, ...] = ()) -> None:
        self.prefixes = prefixes
        self.counts, self.payloads = [0, 0], [0, 0]
        """Index 0 is for keys without a deadline, and index 1 for keys with a deadline."""
        self.backlog = BacklogIndex(prefixes)
        self.job_prefixes = tuple(self.backlog.databases)
        self.job_totals = {
            prefix[DATABASE_PART]: DatabaseTotals(database)
            for prefix, database in self.backlog.databases.items()
        }
        """The part of these totals that is in each job database."""
        self.uncounted = [
            Span(prefix, prefix_end(prefix))
            for prefix in sorted(set(prefixes))
            if not any(prefix != other and prefix.startswith(other) for other in prefixes)
        ]
        """The ranges whose keys are not in the totals yet, in order."""

    def count(self, key: bytes, size: int, sign: int, *, timed: bool) -> None:
        """Count a key that is added (1) or removed (-1) in the range that was already scanned."""
        self.counts[timed] += sign
        self.payloads[timed] += sign * size
        if key.startswith(self.job_prefixes):
            totals = self.job_totals[key[DATABASE_PART]]
            totals.keys += sign
            totals.timed_keys += sign * timed
            totals.payload += sign * size

    def is_in_one_job_database(self, keys: Sequence[bytes]) -> bool:
        """Return whether sorted keys are all in the same job database."""
        return bool(keys) and any(
            keys[0].startswith(start) and keys[-1].startswith(start) for start in self.job_prefixes
        )

    def add_jobs(self, keys: Sequence[bytes], columns: RecordColumns) -> None:
        """Like :meth:`count`, for added records in a job database. It also updates the backlog."""
        sizes = list(map(add, map(len, keys), map(len, columns.values)))
        timed_sizes = list(compress(sizes, columns.deadlines_ms))
        self.counts[True] += len(timed_sizes)
        self.counts[False] += len(sizes) - len(timed_sizes)
        self.payloads[True] += sum(timed_sizes)
        self.payloads[False] += sum(sizes) - sum(timed_sizes)
        totals = self.job_totals[keys[0][DATABASE_PART]]
        totals.keys += len(sizes)
        totals.timed_keys += len(timed_sizes)
        totals.payload += sum(sizes)
        for key, value in zip(keys, columns.values, strict=True):
            if type(value) is not bytes:
                self.backlog.count(key, value, 1)

    def advance(self, keys: Sequence[bytes], *, is_last: bool) -> None:
        """Record that the background scan has counted ``keys``, and continues after them.

        They are the next keys of the range ``uncounted[0]``. With ``is_last``, that range is done.
        """
        if is_last:
            del self.uncounted[0]
        else:
            self.uncounted[0] = Span(keys[-1] + b"\0", self.uncounted[0].end)
