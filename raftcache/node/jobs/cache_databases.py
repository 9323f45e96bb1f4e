"""Finds the keys of job systems in cache databases, where they can be evicted.

The search adds no cost to writes. Each search looks up the default key names of the job systems. To
find names with a custom prefix, it also scans a bounded number of keys, starting where the previous
search stopped.
"""

from collections.abc import Container, Iterator
from itertools import islice
from typing import Final

from ...common.job_systems import MARKERS, job_system_of
from ...operations import REDIS_PREFIXES
from ...status import UnprotectedJobs
from ...store.collections.pages import items_of
from ...store.collections.tree import page_at_rank
from ...store.collections.values import Collection
from ...store.model.records import Span, prefix_end
from ...store.state.keyspace import Keyspace

SCANNED_KEYS: Final = 2_000
"""How many keys one search scans, in all databases together."""
EXAMINED_KEYS: Final = 50
"""The scan of a database pauses after this many names that contain a marker."""
_PROBED_KEYS: Final = 4
"""How many keys are examined at each end of the range of names that begin with a marker."""
_ELEMENT_BYTES: Final = 2_048
"""How much of each end of an element is examined."""


class JobSearch:
    """Searches all cache databases."""

    def __init__(self) -> None:
        self._databases = [*map(_DatabaseSearch, REDIS_PREFIXES)]

    def search(
        self, keyspace: Keyspace, protected: tuple[bytes, ...], with_workers: Container[int]
    ) -> list[UnprotectedJobs]:
        """Return the cache databases that have keys of job systems, or waiting workers."""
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
                found.append(UnprotectedJobs(number, systems))
        return found


class _DatabaseSearch:
    """Searches one database."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.span = Span(prefix, prefix_end(prefix))
        self._cursor = prefix
        self._found: dict[str, bytes] = {}
        """One key for each job system that the last search found. The next search rechecks it."""

    def systems(self, keyspace: Keyspace, scanned_keys: int) -> list[str]:
        """Continue the search, and return the job systems that have keys in this database."""
        keys = [*self._probe(keyspace), *self._scan(keyspace, scanned_keys), *self._found.values()]
        self._found = {
            system: key for key in dict.fromkeys(keys) if (system := self._system_of(keyspace, key))
        }
        return sorted(self._found)

    def _probe(self, keyspace: Keyspace) -> Iterator[bytes]:
        for marker in MARKERS:
            span = Span(self.prefix + marker, prefix_end(self.prefix + marker))
            if first_keys := [*islice(keyspace.keys_in(span), _PROBED_KEYS)]:
                yield from first_keys
                yield from islice(keyspace.keys_in(span, reverse=True), _PROBED_KEYS)

    def _scan(self, keyspace: Keyspace, count: int) -> list[bytes]:
        """Scan the next ``count`` keys, and return the keys that may belong to a job system.

        The name of such a key contains one of the substrings in ``MARKERS``.
        """
        keys = [*islice(keyspace.keys_in(Span(self._cursor, self.span.end)), count)]
        all_keys = b"".join(keys)
        markers = [marker for marker in MARKERS if marker in all_keys]
        marked = sorted(key for marker in markers for key in keys if marker in key)
        if len(marked) > EXAMINED_KEYS:
            self._cursor = marked[EXAMINED_KEYS]
        else:
            self._cursor = keys[-1] + b"\0" if len(keys) == count else self.prefix
        return marked[:EXAMINED_KEYS]

    def _system_of(self, keyspace: Keyspace, key: bytes) -> str | None:
        record = keyspace.get(key)
        if record is None:
            return None
        name = key.removeprefix(self.prefix)
        if not isinstance(record.value, Collection):
            return job_system_of(name, "string")
        element = b""
        if record.value.type in ("list", "zset") and record.value.root is not None:
            _, page, _ = page_at_rank(record.value.root, 0)
            element = items_of(page.data)[0]
        if len(element) > 2 * _ELEMENT_BYTES:
            element = element[:_ELEMENT_BYTES] + element[-_ELEMENT_BYTES:]
        return job_system_of(name, record.value.type, element)
