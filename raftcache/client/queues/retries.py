"""Decides whether a job is retried after a failed attempt, and how long it waits before.

If a worker has ended during the last attempt, the next one claims the job only to set it aside. The
store would do that without recording the attempts (``store.job_claims``).
"""

import random
from collections import Counter
from typing import Final
from weakref import WeakKeyDictionary

from raftcache.limits import ATTEMPTS_MAX

RETRY_DELAY_S_MAX: Final = 3_600.0
"""The delay of a failed job doubles up to this."""
FREE_CANCELLATIONS: Final = 10
"""How often a client may cancel one job without using up an attempt."""
_COUNTED_JOBS_MAX: Final = 10_000

_random = random.SystemRandom()  # differs between forked workers


class RetryPolicy:
    """The ``max_attempts`` and the ``retry_delay`` of a work queue."""

    def __init__(self, max_attempts: int, delay: float) -> None:
        if not isinstance(max_attempts, int) or not 1 <= max_attempts <= ATTEMPTS_MAX:
            raise ValueError(
                f"max_attempts is {max_attempts!r}: expected an integer from 1 to {ATTEMPTS_MAX:,}"
            )
        self.max_attempts = int(max_attempts)
        self.max_claims = min(self.max_attempts + 1, ATTEMPTS_MAX)
        self.delay = delay

    def may_retry(self, attempts: int) -> bool:
        """Return whether a job that has failed this often gets another attempt."""
        return attempts < self.max_attempts

    def delay_after(self, attempts: int) -> float:
        """Return the delay of a job that has failed this often."""
        doubled = min(self.delay * 2.0 ** min(attempts - 1, 64), RETRY_DELAY_S_MAX)
        return max(self.delay, doubled) * _random.uniform(1, 1.5)


_cancellations: Final[WeakKeyDictionary[object, Counter[bytes]]] = WeakKeyDictionary()


def note_cancellation(client: object, job_key: bytes) -> bool:
    """Count that a client has cancelled a job, and return whether that may be a shutdown.

    ``asyncio.timeout`` around a job's block raises the same exception as a shutdown. But the client
    then takes the job again, which would keep the first place of its queue for ever.
    """
    counts = _cancellations.setdefault(client, Counter())
    if len(counts) > _COUNTED_JOBS_MAX:
        counts.clear()
    counts[job_key] += 1
    return counts[job_key] <= FREE_CANCELLATIONS
