"""Counts the evictions of the last minutes. The count is for monitoring, and is not replicated."""

from collections import Counter
from typing import Final

from raftcache.status import RECENT_MINUTES

_INTERVAL_MS: Final = 5_000
_INTERVALS: Final = RECENT_MINUTES * 60_000 // _INTERVAL_MS


class RecentEvictions:
    """The number of evicted keys in each of the latest intervals of cluster time."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()

    def add(self, keys: int, time_ms: int) -> None:
        """Count keys that were evicted at this time."""
        self._counts[time_ms // _INTERVAL_MS] += keys
        if len(self._counts) > _INTERVALS:
            del self._counts[min(self._counts)]

    def count(self, time_ms: int) -> int:
        """Return how many keys were evicted in the ``RECENT_MINUTES`` before this time."""
        too_old = time_ms // _INTERVAL_MS - _INTERVALS
        return sum(keys for interval, keys in self._counts.items() if interval > too_old)
