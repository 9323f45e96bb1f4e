"""Looks up the keys that show whether a job library is in use where another key is."""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice, product
from typing import Final

from raftcache.job_systems.in_use import libraries_with_generic_key, name_of
from raftcache.job_systems.libraries import KeyPattern, Library
from raftcache.job_systems.queues import IsInUse
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .records import element_of, type_of

_PREFIX_BYTES_MAX: Final = 100
_SORTED_SETS_MAX: Final = 1_000
"""How many sorted sets are examined for a library whose keys have no common prefix."""
_WRITTEN_KEYS_MAX: Final = 8


class Evidence:
    """The lookups of one request. Their work does not depend on the size of a database."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._found: dict[tuple[bytes, KeyPattern], bytes | None] = {}
        """The key that was found for each prefix and pattern."""

    def at(self, database: int, name: bytes) -> IsInUse:
        """Return a function that says whether a library is in use where this key is."""
        return partial(self._is_in_use, REDIS_PREFIXES[database] + name)

    def for_writes(self, writes: Iterable[tuple[bytes, str]]) -> Iterator[tuple[str, bytes]]:
        """Yield the libraries that may have written these keys and types, with their evidence."""
        for key, key_type in dict.fromkeys(islice(writes, _WRITTEN_KEYS_MAX)):
            if key.startswith(REDIS_PREFIXES):
                for library in libraries_with_generic_key(name_of(key), key_type):
                    if evidence := self._find(key, library):
                        yield library.name, evidence

    def _is_in_use(self, key: bytes, library: Library) -> bool:
        return self._find(key, library) is not None

    def _find(self, key: bytes, library: Library) -> bytes | None:
        """Return a key that identifies the library, in the same database or in a job database."""
        name = name_of(key)
        job_databases = self._keyspace.table.protected.job_prefixes
        databases = dict.fromkeys([key.removesuffix(name), *job_databases])
        for database, pattern in product(databases, library.evidence):
            for prefix in [b""] if library.has_arbitrary_lists else _prefixes_of(name, pattern):
                if evidence := self._find_under(database + prefix, library, pattern):
                    return evidence
        return None

    def _find_under(self, prefix: bytes, library: Library, pattern: KeyPattern) -> bytes | None:
        if (prefix, pattern) not in self._found:
            keys = self._candidates(prefix, library, pattern)
            self._found[prefix, pattern] = next(filter(partial(self._matches, pattern), keys), None)
        return self._found[prefix, pattern]

    def _candidates(self, prefix: bytes, library: Library, pattern: KeyPattern) -> Iterator[bytes]:
        if library.has_arbitrary_lists:
            keys = self._keyspace.table.protected.backlog.keys_of(prefix, pattern.type)
            return (key for key in islice(keys, _SORTED_SETS_MAX) if pattern.marker in key)
        start = prefix + pattern.marker
        return islice(self._keyspace.keys_in(Span(start, prefix_end(start))), 1)

    def _matches(self, pattern: KeyPattern, key: bytes) -> bool:
        if (record := self._keyspace.get(key)) is None:
            return False
        return pattern.matches(name_of(key), type_of(record), element_of(record))


def _prefixes_of(name: bytes, pattern: KeyPattern) -> Iterator[bytes]:
    """Yield the prefixes of a name that a key of this pattern may share."""
    separator = b":" if pattern.marker.startswith(b":") else b""
    for length in range(min(len(name), _PREFIX_BYTES_MAX)):
        if name.startswith(separator, length):
            yield name[:length]
