"""The memory reserve that lets workers drain the job databases after a limit is reached.

The gateway classifies each write (``gateway.redis.cluster.job_writes``), and ``USABLE_PERCENT``
says how much of the reserve each kind of write may use. Producers are refused first and workers
last, so a write with a lower priority can't use up the memory that workers need.
"""

from typing import Final

from ...operations import JobWrite
from ...settings import MIB, LimitSettings

RESERVE_PERCENT: Final = 25
"""The size of the reserve, as a percentage of the limit that it extends."""
VALUES_IN_RESERVE: Final = 8
"""The reserve above ``cache.max_bytes`` is capped at this many values of the maximum size."""
USABLE_PERCENT: Final[dict[JobWrite | None, int]] = {
    "delayed_job": 25,
    "follow_up": 50,  # Compatibility with 0.4.0: its gateways send this for a worker's new job.
    "other": 75,
    "worker": 100,
}


def cache_reserve_bytes(limits: LimitSettings) -> int:
    """Return by how much workers may exceed ``cache.max_bytes``."""
    bytes_max = VALUES_IN_RESERVE * max(limits.value_bytes, MIB)
    return min(limits.cache_bytes * RESERVE_PERCENT // 100, bytes_max)


class JobReserve:
    """The reserve above one limit.

    The reserve normally starts at the limit. If the limit is lowered below the current usage, the
    reserve starts at the current usage instead, so that workers can continue. Its start then moves
    down to the limit as the data shrinks.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._is_new = True
        self._start = 0
        self._size = 0
        self._used = 0

    def update(self, *, limit: int, size: int, used: int) -> None:
        """Record the current limit, reserve size and memory usage, in bytes."""
        # Data beyond the reserve shows that the limit was lowered before this node started.
        is_lowered = limit < self._limit or (self._is_new and used > limit + size)
        self._is_new = False
        self._start = max(limit, used if is_lowered else min(self._start, used))
        self._limit, self._size, self._used = limit, size, used

    def room(self, kind: JobWrite | None, request_bytes: int) -> int:
        """Return how many bytes a write of this kind may add; negative if over its limit."""
        is_producer = kind not in USABLE_PERCENT or kind == "delayed_job"
        start = self._limit if is_producer else self._start
        room = start + self._size * USABLE_PERCENT.get(kind, 0) // 100 - self._used
        if kind == "worker" and room > 0:  # The job may be larger than the whole reserve.
            return max(room, min(request_bytes, self._limit))
        return room
