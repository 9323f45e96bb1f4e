"""Measures the keys during a dry run, and suggests the cluster settings that they require."""

from collections import Counter, defaultdict
from typing import Final

from raftcache.common.job_systems import job_system_of
from raftcache.common.redis_databases import job_databases_of, never_evict_line
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import MIB, LimitSettings
from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES
from raftcache.store.collections.execute import execute

from ....units import format_size, write_size
from ..files.rows import Row
from .cluster_side import VALUE_BYTES_MAX
from .findings import Findings, Problem
from .redis_source import LARGE_VALUE

TOO_LITTLE_MEMORY: Final = Problem("too_little_memory", "the data does not fit into the cache")
_HEADROOM: Final = 2
"""The suggested memory is this multiple of the data."""
_VALUES_IN_REQUEST: Final = 3
"""The ratio of ``limits.request`` to ``limits.value``, as in the shipped cluster.yaml."""
_REQUEST_EXTRA_BYTES: Final = 256
"""The size of a request without its value."""


class Survey:
    """The destination of a dry run, which measures the keys instead of writing them.

    Database numbers here refer to the cluster, not to the source.
    """

    def __init__(self, settings: LimitSettings, findings: Findings) -> None:
        self.memory: Counter[int] = Counter()
        self.job_systems: defaultdict[int, set[str]] = defaultdict(set)
        self.largest_bytes = 0
        self._settings = settings
        self._findings = findings
        self._value_bytes_max = min(
            settings.value_bytes, settings.request_bytes - _REQUEST_EXTRA_BYTES
        )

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

    def check_size(self, source: int, name: bytes, largest_bytes: int) -> None:
        """Report a key that needs a higher limit."""
        self.largest_bytes = max(self.largest_bytes, largest_bytes)
        if largest_bytes > self._value_bytes_max:
            self._findings.add(LARGE_VALUE, source, name, f"{largest_bytes:,} bytes")

    def write(self, database: int, rows: list[Row]) -> list[bytes]:
        """Count rows instead of writing them."""
        for row in rows:
            self.memory[database] += _memory_bytes(database, row)
            kind, members = (row.part.type, row.part.members) if row.part else ("string", [])
            if system := job_system_of(row.key, kind, *members[:1]):
                self.job_systems[database].add(system)
        return []

    def check_settings(self) -> None:
        """Check that the data fits into memory, and that all jobs would be in job databases."""
        settings = self._settings
        limits = [(b"cache.max_bytes", self.memory.total(), settings.cache_bytes)]
        if settings.max_job_percent < 100:
            limits.append((b"cache.max_job_percent", self._job_bytes(), settings.job_bytes_max))
        for name, needed, allowed in limits:
            if needed > allowed:
                detail = f"allows {format_size(allowed)}, but {format_size(needed)} are needed"
                self._findings.add(TOO_LITTLE_MEMORY, None, name, detail)
        for database in sorted(self.job_systems.keys() - job_databases_of(settings.never_evict)):
            self._findings.warn(
                f"database {database} seems to hold jobs, but is not in cache.never_evict. Add it "
                "there, or move it to a job database with --map-db"
            )

    def suggested_settings(self) -> list[str]:
        """Return suggested lines for cluster.yaml. They never lower a current setting."""
        settings = self._settings
        needed = max(self.memory.total(), self._job_bytes() * 100 // settings.max_job_percent)
        cache_bytes = max(settings.cache_bytes, _whole_mib(_HEADROOM * needed))
        lines = ["cache:", f"  max_bytes: {write_size(cache_bytes)}"]
        if self.job_systems or settings.never_evict:
            lines.append(f"  {never_evict_line(self.job_systems, settings.never_evict)}")
        if self.largest_bytes > self._value_bytes_max:
            value = max(settings.value_bytes, _whole_mib(self.largest_bytes))
            request = max(settings.request_bytes, min(_VALUES_IN_REQUEST * value, VALUE_BYTES_MAX))
            lines += [
                "limits:",
                f"  value: {write_size(value)}",
                f"  request: {write_size(request)}",
            ]
        return lines

    def _job_bytes(self) -> int:
        databases = {*self.job_systems, *job_databases_of(self._settings.never_evict)}
        return sum(self.memory[database] for database in databases)


def _memory_bytes(database: int, row: Row) -> int:
    """Return how many bytes of ``cache.max_bytes`` a row would use.

    Collection elements are measured with the store's own code.
    """
    size = len(row.value)
    if row.part is not None:
        collection = None
        for action in row.part.actions():
            collection, _ = execute(row.part.type, collection, action)
        size = len(collection or b"")
    if row.is_last:
        size += RECORD_BYTES + len(REDIS_PREFIXES[database]) + len(row.key)
        size += 0 if row.ttl_ms is None else DEADLINE_BYTES
    return size


def _whole_mib(size: int) -> int:
    return -(-size // MIB) * MIB
