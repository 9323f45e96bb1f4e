"""Measures the data that a command brings into a cluster, and compares it with the cache."""

from collections import Counter
from typing import Final, TypeAlias

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import LimitSettings
from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES
from raftcache.store.collections.actions import CreateGroup
from raftcache.store.collections.execute import execute

from ...units import format_size
from .files.group_records import Group
from .files.parts import Part
from .files.rows import Row

Memory: TypeAlias = Counter[int]
"""The bytes of ``cache.max_bytes`` that data needs, by its Redis database."""
OTHER_KEYS: Final = -1
"""Stands for the keys of native clients, and for data whose databases are unknown."""

_DATABASES: Final = {prefix: number for number, prefix in enumerate(REDIS_PREFIXES)}


def excess_warnings(settings: LimitSettings, memory: Memory) -> list[str]:
    """Return a warning for each limit that the data exceeds."""
    return [
        f"the data needs about {format_size(needed)}, but {name} allows {format_size(allowed)}; "
        "raise that setting, or keys may be evicted and writes refused"
        for name, needed, allowed in exceeded_limits(settings, memory)
    ]


def exceeded_limits(settings: LimitSettings, memory: Memory) -> list[tuple[str, int, int]]:
    """Return the name, the needed bytes and the allowed bytes of each limit that is too low."""
    limits = [("cache.max_bytes", memory.total(), settings.cache_bytes)]
    if settings.max_job_percent < 100:
        needed = job_bytes(settings, memory)
        limits.append(("cache.max_job_percent", needed, settings.job_bytes_max))
    return [(name, needed, allowed) for name, needed, allowed in limits if needed > allowed]


def job_bytes(settings: LimitSettings, memory: Memory) -> int:
    """Return the part of the memory that is in job databases."""
    return sum(memory[database] for database in job_databases_of(settings.never_evict))


def database_of(key: bytes) -> int:
    """Return the Redis database of a key of the cluster."""
    end = key.find(b"/", len(b"redis/"))
    return _DATABASES.get(key[: end + 1], OTHER_KEYS)


def memory_bytes(row: Row, prefix: bytes = b"") -> int:
    """Return how many bytes of ``cache.max_bytes`` a row would use, with a prefix for its key.

    Collection elements are measured with the store's own code.
    """
    size = len(row.value)
    if row.part is not None:
        size = _part_bytes(row.part)
    if row.is_last:
        size += RECORD_BYTES + len(prefix) + len(row.key)
        size += 0 if row.ttl_ms is None else DEADLINE_BYTES
    return size


def _part_bytes(part: Part) -> int:
    actions = part.actions()
    if part.groups and not isinstance(part.groups[0], Group):  # It continues an earlier part.
        actions.insert(0, CreateGroup(part.groups[0].group, creates_stream=True))
    collection = None
    for action in actions:
        collection, _ = execute(part.type, collection, action)
    return len(collection or b"")
