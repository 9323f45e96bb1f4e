"""An index of the lists and sorted sets in the job databases, ordered by length.

Job systems store a hash for each job, so scanning all keys for the few long lists would be too
slow.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import islice
from typing import Final

from raftcache.operations import REDIS_PREFIXES
from raftcache.status import CollectionLength, JobCollections
from raftcache.store.collections.values import Collection

from .containers import OrderedKeys

BACKLOG_TYPES: Final = ("list", "zset")


class BacklogIndex:
    """Indexes the Redis databases that ``prefixes`` cover entirely."""

    def __init__(self, prefixes: tuple[bytes, ...]) -> None:
        self.databases = {
            start: number
            for number, start in enumerate(REDIS_PREFIXES)
            if start.startswith(prefixes)
        }
        self._by_length: defaultdict[tuple[int, str], OrderedKeys] = defaultdict(OrderedKeys)
        """For each database and type, pairs of a length and a key."""
        self._elements: Counter[tuple[int, str]] = Counter()

    def count(self, key: bytes, collection: Collection, sign: int) -> None:
        """Count a collection that is added (1) or removed (-1)."""
        if collection.type in BACKLOG_TYPES:
            database = self.databases.get(key[:8], self.databases.get(key[:9]))
            if database is not None:
                group = database, collection.type
                entries = self._by_length[group]
                length = collection.length
                (entries.add if sign > 0 else entries.remove)((length, key))
                self._elements[group] += sign * length

    def totals(self) -> list[JobCollections]:
        """Return the total and the maximum length for each database and type."""
        groups = [(number, kind) for number in self.databases.values() for kind in BACKLOG_TYPES]
        return [
            JobCollections(*group, self._elements[group], self._greatest_length(group))
            for group in groups
        ]

    def longest(self, count: int) -> Iterator[CollectionLength]:
        """Yield the ``count`` longest collections of each database and type."""
        for (database, kind), entries in self._by_length.items():
            for length, key in islice(reversed(entries), count):
                name = key.removeprefix(REDIS_PREFIXES[database])
                yield CollectionLength(database, name, kind, length)

    def keys_of(self, database_prefix: bytes, kind: str) -> Iterator[bytes]:
        """Yield the keys of one database and type, the longest first."""
        if (database := self.databases.get(database_prefix)) is not None:
            for _, key in reversed(self._by_length.get((database, kind), ())):
                yield key

    def has_more_than(self, count: int) -> bool:
        """Return whether :meth:`longest` leaves out any collection."""
        return any(len(entries) > count for entries in self._by_length.values())

    def free(self, count: int) -> bool:
        """Free some entries of a discarded index. Return True when all entries are freed."""
        for entries in self._by_length.values():
            entries.drop_greatest(count)
        return not any(self._by_length.values())

    def _greatest_length(self, group: tuple[int, str]) -> int:
        entries = self._by_length.get(group)
        return entries[-1][0] if entries else 0
