"""Explains why the cache is full and what helps, for refused writes and for the alarm."""

from ...alarms import CACHE_IS_FULL
from ...common.sizes import format_size
from ...operations import PINNED_SUFFIX
from ...settings import Limits
from ...store.state.keyspace import Keyspace


def explain_full_cache(keyspace: Keyspace, limits: Limits) -> str:
    """Name what can't be evicted, and give the advice that fits the largest part of the data."""
    table = keyspace.table
    protected_bytes = table.protected_bytes(timed=False)
    parts = {
        "The job databases of cache.never_evict": table.job_bytes,
        "The prefixes of cache.never_evict": protected_bytes - table.job_bytes,
        f"Work queues and other pinned keys (*{PINNED_SUFFIX.decode()})": table.pinned_bytes,
    }
    if 2 * (table.job_bytes + table.pinned_bytes) > keyspace.data_bytes:
        advice = "Start more workers, remove finished jobs and results, or raise cache.max_bytes"
    elif 2 * protected_bytes > keyspace.data_bytes:
        advice = "Delete keys, or raise cache.max_bytes"
    else:
        advice = "Delete keys, give them a time to live, or change these settings"
    sentences = [
        f"{CACHE_IS_FULL} (cache.max_bytes: {format_size(limits.cache_bytes)})",
        f"Too few keys may be evicted (cache.eviction: {limits.eviction})",
        *(f"{name} take {format_size(size)}" for name, size in parts.items() if size),
        advice,
    ]
    return ". ".join(sentences)
