"""Explains a lack of memory, for refused writes and for alarms.

An explanation is one sentence with the largest cause, and one sentence with the remedy.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftcache.alarms import CACHE_IS_FULL
from raftcache.common.text.sizes import format_size
from raftcache.operations import PINNED_SUFFIX
from raftcache.settings import JOB_SHARE_SETTING, Limits
from raftcache.store.state.keyspace import Keyspace

SPARED_KEYS: Final = (
    "The last evictable keys take less than a tenth of the cache, and are spared as possible locks"
)
_DRAIN_JOBS: Final = "Start more workers, remove finished jobs and results"


class _Cause(NamedTuple):
    """A part of the data that can't be evicted."""

    size: int
    subject: str
    remedy: str


def explain_full_cache(keyspace: Keyspace, limits: Limits) -> str:
    """Say that the cache is full, and why."""
    return f"{CACHE_IS_FULL}: {explain_unevictable_data(keyspace, limits)}"


def explain_unevictable_data(keyspace: Keyspace, limits: Limits) -> str:
    """Name the largest part of the data that can't be evicted, and what frees it."""
    cause = max(_causes(keyspace, limits.eviction))
    limit = format_size(limits.cache_bytes)
    if not cause.size:
        return (
            f"the keys of a request need more than can be freed of {limit}. "
            "Use fewer keys at once, or raise cache.max_bytes"
        )
    return (
        f"{cause.subject} take {format_size(cause.size)} of {limit}. "
        f"{cause.remedy}, or raise cache.max_bytes"
    )


def explain_job_share(keyspace: Keyspace, limits: Limits) -> str:
    """Name the job database that takes most of the memory for jobs, and what frees it."""
    sizes = keyspace.table.job_bytes_by_database()
    database = max(sizes, key=sizes.__getitem__)
    return (
        f"database {database} takes {format_size(sizes[database])} of the "
        f"{format_size(limits.job_bytes_max)} that job databases may use. "
        f"{_DRAIN_JOBS}, or raise {JOB_SHARE_SETTING} or cache.max_bytes"
    )


def _causes(keyspace: Keyspace, eviction: str) -> Iterator[_Cause]:
    unevictable = list(_never_evicted(keyspace))
    yield from unevictable
    table = keyspace.table
    ordinary_bytes = keyspace.data_bytes - sum(cause.size for cause in unevictable)
    change_policy = f"change cache.eviction from {eviction}"
    if eviction == "none":
        yield _Cause(ordinary_bytes, "keys that are not evicted", f"Delete keys, {change_policy}")
    elif eviction.startswith("volatile"):
        expiring_bytes = table.volatile_bytes - table.protected_bytes(timed=True)
        yield _Cause(
            ordinary_bytes - expiring_bytes,
            "keys without a time to live",
            f"Delete keys, give them a time to live, {change_policy}",
        )


def _never_evicted(keyspace: Keyspace) -> Iterator[_Cause]:
    """Yield the parts of the data that no policy evicts."""
    table = keyspace.table
    for database, size in table.job_bytes_by_database().items():
        yield _Cause(size, f"the keys of job database {database}", _DRAIN_JOBS)
    protected_bytes = table.protected_bytes(timed=False) - table.job_bytes
    yield _Cause(protected_bytes, "the prefixes of cache.never_evict", "Delete keys")
    pinned = f"work queues and other pinned keys (*{PINNED_SUFFIX.decode()})"
    yield _Cause(table.pinned_bytes, pinned, _DRAIN_JOBS)
    bound_bytes = table.ephemeral_bytes + keyspace.sessions.keys_bytes
    yield _Cause(bound_bytes, "keys that are bound to sessions", "Delete keys, close their clients")
    reserved_bytes = keyspace.transactions.reserved_bytes()
    yield _Cause(reserved_bytes, "open transactions", "Write less in one transaction")
