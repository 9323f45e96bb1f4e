"""Decides whether a job is retried after a failed attempt, and how long it waits before.

If a worker has ended during the last attempt, the next one claims the job only to set it aside. The
store would do that without recording the attempts (``store.job_claims``).
"""

import random
from typing import Final

from raftcache.limits import ATTEMPTS_MAX

RETRY_DELAY_S_MAX: Final = 3_600.0
"""The delay of a failed job doubles up to this."""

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
