"""The memory above a limit with which workers drain the job databases.

The gateway tells the kind of each write (``gateway.redis.cluster.job_writes``). Each kind may use
a larger part of the reserve than the previous kind. So producers are refused first, and no kind
can use up the memory that the next kind needs.
"""

from typing import Final

from ...operations import JobWrite
from ...settings import MIB, LimitSettings

RESERVE_PERCENT: Final = 25
"""The size of the reserve, relative to its limit."""
VALUES_IN_RESERVE: Final = 8
"""The reserve above the cache needs room for no more than this many of the largest values."""
USABLE_PERCENT: Final[dict[JobWrite | None, int]] = {
    "delayed_job": 25,
    "follow_up": 50,
    "other": 75,
    "worker": 100,
}


def cache_reserve_bytes(limits: LimitSettings) -> int:
    """Return by how much workers may exceed ``cache.max_bytes``."""
    bytes_max = VALUES_IN_RESERVE * max(limits.value_bytes, MIB)
    return min(limits.cache_bytes * RESERVE_PERCENT // 100, bytes_max)


class JobReserve:
    """The reserve above one limit.

    It usually begins at the limit. If the limit was lowered below the data, the reserve begins at
    the end of the data, and moves down to the limit as the data shrinks.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._is_new = True
        self._start = 0
        self._size = 0
        self._used = 0

    def update(self, *, limit: int, size: int, used: int) -> None:
        """Take the present limit, the size of the reserve, and the memory in use."""
        # Data beyond the reserve shows that the limit was lowered before this node started.
        is_lowered = limit < self._limit or (self._is_new and used > limit + size)
        self._is_new = False
        self._start = max(limit, used if is_lowered else min(self._start, used))
        self._limit, self._size, self._used = limit, size, used

    def room(self, kind: JobWrite | None, request_bytes: int) -> int:
        """Return how much a write of this kind may add; negative if too much is used already."""
        is_producer = kind not in USABLE_PERCENT or kind == "delayed_job"
        start = self._limit if is_producer else self._start
        room = start + self._size * USABLE_PERCENT.get(kind, 0) // 100 - self._used
        if kind == "worker" and room > 0:  # The job may be larger than the whole reserve.
            return max(room, min(request_bytes, self._limit))
        return room
