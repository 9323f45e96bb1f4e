"""Keeps the job database full, like a producer that is faster than its worker."""

import itertools
from collections import deque

from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from raftcache.errors import IndefiniteError, OverQuota

from .findings import Findings
from .redis_worker import RedisWorker

REFUSALS = "backlog pushes refused"
"""The counter that shows that the job database was full."""
KEY = "backlog"
JOB_BYTES = 10_000
BATCH_JOBS = 50
FULL_SECONDS = 0.5
"""How long the database stays full before the oldest jobs are removed."""
REMOVE_OLDEST = """
if redis.call('LINDEX', KEYS[1], 0) == ARGV[1] then
    redis.call('LTRIM', KEYS[1], ARGV[2], -1)
end
"""
"""Unlike a pop, this script can't take other jobs if it is applied late.

A ``MULTI`` with one ``LREM`` per job would lock the database for one log entry per job.
"""


class ExpectedBacklog:
    """The numbers of the jobs that the list must contain, and of the jobs that it may contain."""

    def __init__(self) -> None:
        self.accepted: deque[int] = deque()
        self.uncertain: set[int] = set()
        """Jobs whose push or removal was not acknowledged."""

    def take(self, numbers: list[int]) -> str | None:
        """Record the oldest jobs before their removal. Return an error message for a wrong job."""
        if self.accepted and not numbers:
            return f"the backlog has lost {len(self.accepted)} jobs"
        for number in [number for number in numbers if number not in self.uncertain]:
            if not self.accepted or number != self.accepted.popleft():
                return f"job {number} is not the next job that the backlog has accepted"
        self.uncertain.update(numbers)
        return None


class Backlog(RedisWorker):
    """Pushes jobs to a list until a push is refused, and then removes the oldest jobs.

    Removing needs a second connection, because a connection that removes jobs counts as a worker,
    and may use the memory that is reserved for workers.
    """

    def __init__(
        self, producer: RedisConnection, consumer: RedisConnection, findings: Findings
    ) -> None:
        super().__init__(consumer, findings)
        self._producer = producer
        self._expected = ExpectedBacklog()
        self._numbers = itertools.count(1)

    def step(self) -> None:
        """Push one batch of jobs, or make room for the next batch."""
        numbers = list(itertools.islice(self._numbers, BATCH_JOBS))
        jobs = [str(number).ljust(JOB_BYTES) for number in numbers]
        try:
            self._producer.send(("RPUSH", KEY, *jobs))
        except IndefiniteError:
            self._expected.uncertain.update(numbers)
            raise
        except OverQuota:
            self.findings.count(REFUSALS)
            self.stopping.wait(FULL_SECONDS)
            self._remove_oldest()
        else:
            self._expected.accepted.extend(numbers)
            self.findings.count("backlog jobs accepted", len(numbers))

    def drain(self) -> None:
        """Check and remove all jobs. Call it when the thread has ended."""
        while self._remove_oldest():
            pass

    def close(self) -> None:
        """Close both connections."""
        self._producer.close()
        super().close()

    def _remove_oldest(self) -> bool:
        """Remove one batch of jobs, and return whether the list had any job."""
        jobs = self.connection.send(("LRANGE", KEY, 0, BATCH_JOBS - 1))
        numbers = [int(job.rstrip()) for job in jobs]
        self.report(self._expected.take(numbers))
        if jobs:
            self.connection.send(("EVAL", REMOVE_OLDEST, 1, KEY, jobs[0], len(jobs)))
        self._expected.uncertain.difference_update(numbers)
        return bool(jobs)
