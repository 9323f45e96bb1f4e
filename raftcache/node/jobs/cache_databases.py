"""Finds the keys of job systems in cache databases, where they can be evicted.

The search adds no cost to writes. Each search looks up the default key names of the job systems. To
find names with a custom prefix, it also scans a bounded number of keys, starting where the previous
search stopped. Where it finds jobs, it samples the other keys to see whether they are a cache.

When memory is full, the same search tells the gateways which libraries are in use, anywhere.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from raftcache.job_systems.libraries import LIBRARIES
from raftcache.job_systems.names import (
    CACHE_TYPES,
    MARKERS,
    JobNames,
    job_system_of,
    seems_to_be_cache,
    with_markers,
)
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import UnprotectedJobs
from raftcache.store.model.commands import Part
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .evidence import Evidence
from .records import element_of, type_of

SCANNED_KEYS: Final = 2_000
"""How many keys one search scans, in all databases together."""
EXAMINED_KEYS: Final = 50
"""The scan of a database pauses after this many names that contain a marker."""
LIBRARY_SEARCH_MS: Final = 100
"""The minimum time between two searches for the gateways."""
_PROBED_KEYS: Final = 4
"""How many keys are examined at each end of the range of names that begin with a marker."""
_AWAITED_KEYS: Final = 4
"""How many of the keys for which workers wait are examined in a database without jobs."""
_SAMPLED_KEYS: Final = 20
"""How many keys are examined at each end of a range of names that no job system uses."""


class JobSearch:
    """Searches all databases."""

    def __init__(self) -> None:
        self._databases = list(map(_DatabaseSearch, REDIS_PREFIXES))
        self._library_search_due_ms = 0
        self._library_keys: list[tuple[str, bytes]] = []

    def library_keys(
        self, keyspace: Keyspace, now_ms: int, refused: Iterable[Part]
    ) -> list[tuple[str, bytes]]:
        """Return each library that is found in any database, with a key that identifies it.

        The scan may take long, so the libraries of the ``refused`` operations are also looked up.
        """
        if now_ms >= self._library_search_due_ms:
            self._library_search_due_ms = now_ms + LIBRARY_SEARCH_MS
            in_use = [each for each in self._databases if any(keyspace.keys_in(each.span))]
            for database in in_use:
                database.systems(keyspace, SCANNED_KEYS // len(in_use))
            self._library_keys = [found for each in in_use for found in each.found.items()]
        writes = (
            (getattr(op, "key", b""), getattr(op, "collection_type", "string")) for op in refused
        )
        return list(dict.fromkeys([*self._library_keys, *Evidence(keyspace).for_writes(writes)]))

    def search(
        self,
        keyspace: Keyspace,
        protected: tuple[bytes, ...],
        awaited: Iterable[tuple[int, bytes, str]],
    ) -> list[UnprotectedJobs]:
        """Return the cache databases that have keys of job systems, or waiting workers.

        ``awaited`` has the database, the name and the type of each key for which workers wait.
        """
        with_workers: dict[int, list[tuple[bytes, str]]] = {}
        for number, name, key_type in awaited:
            with_workers.setdefault(number, []).append((name, key_type))
        in_use = {
            number: database
            for number, database in enumerate(self._databases)
            if not database.prefix.startswith(protected)
            and (number in with_workers or any(keyspace.keys_in(database.span)))
        }
        found = []
        for number, database in in_use.items():
            systems = database.systems(keyspace, SCANNED_KEYS // len(in_use))
            if systems or number in with_workers:
                systems = systems or _idle_systems(keyspace, number, with_workers[number])
                has_cache, is_kept = database.has_cache(keyspace), database.is_kept(protected)
                found.append(UnprotectedJobs(number, systems, has_cache, is_kept))
        return found


def _idle_systems(keyspace: Keyspace, database: int, awaited: list[tuple[bytes, str]]) -> list[str]:
    """Return the job systems whose workers wait for these keys, in a database without jobs."""
    systems = set()
    for name, key_type in awaited[:_AWAITED_KEYS]:
        is_in_use = Evidence(keyspace).at(database, name)
        systems.update([each.name for each in LIBRARIES if each.idle_keys and is_in_use(each)])
        systems.add(job_system_of(name, key_type) or "")
    return sorted(filter(None, systems))


class _DatabaseSearch:
    """Searches one database."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.span = Span(prefix, prefix_end(prefix))
        self._cursor = prefix
        self.found: dict[str, bytes] = {}
        """One key for each job system that the last search found. The next search rechecks it."""
        self._names = JobNames()

    def systems(self, keyspace: Keyspace, scanned_keys: int) -> list[str]:
        """Return the job systems whose keys have been found in this database.

        Each call checks the usual prefixes of job systems, the keys that the previous call found,
        and the next ``scanned_keys`` keys of a scan through the database.
        """
        keys = [*self._probe(keyspace), *self._scan(keyspace, scanned_keys), *self.found.values()]
        self.found, self._names = {}, JobNames()
        for key in dict.fromkeys(keys):
            if (record := keyspace.get(key)) is None:
                continue
            name, key_type, element = (
                key.removeprefix(self.prefix),
                type_of(record),
                element_of(record),
            )
            if system := job_system_of(name, key_type, element):
                self.found[system] = key
                self._names.learn(name, key_type, [element])
        return sorted(self.found)

    def has_cache(self, keyspace: Keyspace) -> bool:
        """Return whether a cache shares the database with the jobs that the last search found."""
        keys = size_bytes = 0
        for key in self._sample_beside_jobs(keyspace):
            if (record := keyspace.get(key)) is None:
                continue
            key_type = type_of(record)
            is_cached = record.deadline_ms or key_type in CACHE_TYPES
            if is_cached and not self._names.owns(key.removeprefix(self.prefix), key_type):
                keys += 1
                size_bytes += len(record.value)
                if seems_to_be_cache(keys, size_bytes):
                    return True
        return False

    def is_kept(self, protected: tuple[bytes, ...]) -> bool:
        """Return whether ``protected`` covers all prefixes of the jobs of the last search."""
        prefixes = [self.prefix + prefix for prefix in self._names.prefixes]
        return bool(prefixes) and all(prefix.startswith(protected) for prefix in prefixes)

    def _sample_beside_jobs(self, keyspace: Keyspace) -> Iterator[bytes]:
        """Yield keys from the ranges before, between and after the prefixes of the jobs."""
        prefixes = [self.prefix + prefix for prefix in self._names.prefixes]
        # The end of a prefix in a database is never open.
        starts = [self.prefix, *(prefix_end(prefix) or prefix for prefix in prefixes)]
        for span in map(Span, starts, [*prefixes, self.span.end]):
            yield from _keys_at_ends(keyspace, span, _SAMPLED_KEYS)

    def _probe(self, keyspace: Keyspace) -> Iterator[bytes]:
        for marker in MARKERS:
            span = Span(self.prefix + marker, prefix_end(self.prefix + marker))
            yield from _keys_at_ends(keyspace, span, _PROBED_KEYS)

    def _scan(self, keyspace: Keyspace, count: int) -> list[bytes]:
        """Scan the next ``count`` keys, and return the keys that may belong to a job system.

        The name of such a key contains one of the substrings in ``MARKERS``.
        """
        keys = list(islice(keyspace.keys_in(Span(self._cursor, self.span.end)), count))
        marked = with_markers(keys, MARKERS)
        if len(marked) > EXAMINED_KEYS:
            self._cursor = marked[EXAMINED_KEYS]
        else:
            self._cursor = keys[-1] + b"\0" if len(keys) == count else self.prefix
        return marked[:EXAMINED_KEYS]


def _keys_at_ends(keyspace: Keyspace, span: Span, count: int) -> list[bytes]:
    """Return the first and the last ``count`` keys of a span, without duplicates."""
    keys = list(islice(keyspace.keys_in(span), count))
    if len(keys) == count:
        keys += islice(keyspace.keys_in(span, reverse=True), count)
    return list(dict.fromkeys(keys))
