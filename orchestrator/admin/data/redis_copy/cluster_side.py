"""Reads and writes the Redis databases of a cluster, using the code for file export and import."""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from raftcache.client.requests.sessions import Session
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import MIB

from ....progress import ProgressNotes
from ..client import OneShotClient
from ..exporter import Exporter
from ..files.rows import Row
from ..importer import Importer, accepts_value
from ..replaced_keys import ReplacedKeys
from .job_guard import JobGuard
from .sides import Chunk

VALUE_BYTES_MAX = 32 * MIB
"""The maximum of the settings ``limits.value`` and ``limits.request``."""
_GUARDED_KEY_MENTIONS = 6
"""How often the transaction for one element can name its key, in a condition and in writes."""
_GUARDED_EXTRA_BYTES = 512
"""Room for the receipt and the other fields of that transaction."""


class ClusterReader:
    """Reads the keys whose names in Redis have a prefix."""

    def __init__(self, client: OneShotClient, prefix: bytes) -> None:
        self.bound_keys: dict[int, int] = {}
        """How many keys of each database were left out because they are bound to a session."""
        self._client = client
        self._prefix = prefix

    def key_counts(self) -> dict[int, int]:
        """Return the number of keys in each database."""
        return dict(enumerate(self._client.count(one + self._prefix) for one in REDIS_PREFIXES))

    def chunks(self, database: int) -> Iterator[Chunk]:
        """Yield the keys of a database, each once."""
        start = REDIS_PREFIXES[database]
        exporter = Exporter(self._client, start + self._prefix, ProgressNotes(), has_queues=False)
        for rows in exporter.pages():
            renamed = [replace(row, key=row.key.removeprefix(start)) for row in rows]
            yield Chunk(renamed, exporter.listed_at)
        self.bound_keys[database] = exporter.bound_keys


class SizeLimits:
    """Finds out which values the running cluster accepts."""

    def __init__(self, client: OneShotClient) -> None:
        self._client = client
        self._accepted_bytes = 0
        self._refused_bytes = VALUE_BYTES_MAX + 1

    def accepts(self, database: int, name: bytes, size: int) -> bool:
        """Return whether a value of this size can be written to a key.

        ``limits.request`` must also leave room for what the guard adds.
        """
        key = REDIS_PREFIXES[database] + name
        padding = [key] * (_GUARDED_KEY_MENTIONS - 1) + [bytes(_GUARDED_EXTRA_BYTES)]
        if self._accepts_size(size + len(key) + sum(map(len, padding))):
            return True
        return self._accepts_size(size) and accepts_value(self._client, key, bytes(size), padding)

    def _accepts_size(self, size: int) -> bool:
        """Cache the largest accepted and the smallest refused size, so few calls need a request."""
        while self._accepted_bytes < size < self._refused_bytes:
            tried = min(2 * size, (self._accepted_bytes + self._refused_bytes) // 2)
            if accepts_value(self._client, REDIS_PREFIXES[0], bytes(tried)):
                self._accepted_bytes = tried
            else:
                self._refused_bytes = tried
        return size <= self._accepted_bytes


class ClusterWriter:
    """Replaces existing keys, and applies each write once, also across a failover.

    ``guards`` has the guard of each destination.
    """

    def __init__(
        self, client: OneShotClient, session: Session, guards: Mapping[int, JobGuard]
    ) -> None:
        self.replaced = ReplacedKeys(number for number in guards if guards[number].has_jobs)
        self._guards = guards
        self._client = client
        self._session = session

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Write rows, overwriting any existing keys that no guard protects."""
        renamed = [replace(row, key=REDIS_PREFIXES[database] + row.key) for row in rows]
        notes = ProgressNotes()
        importer = Importer(self._client, lambda: renamed, notes, self.replaced, self._guards)
        importer.write_in(self._session)
        return []
