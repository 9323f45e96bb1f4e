"""Chooses a job in the client. No I/O.

Compatibility with 0.1.0: a cluster with such a node has neither `next_job` nor `claim_job`.
All workers try to claim the same job, and one of them succeeds. There are no delayed jobs yet.
"""

from contextlib import suppress
from typing import Final

from ...common.job_keys import replace_state
from ...errors import Compacted
from ..requests.records import Compare, Delete, Item, Set
from ..requests.specs import ClaimReply
from ..requests.steps import REQUESTS, Steps, Within
from .job_steps import JobStore

SCANNED_MAX: Final = 100
"""With more claims than this, a worker counts the earlier ones instead of reading them."""

Candidate = tuple[int, Item[bytes]]
"""The ID and the state of a job without a claim."""


class JobSearch:
    """Finds and claims jobs with reads and transactions. ``seconds`` limits each request."""

    def __init__(self, store: JobStore, max_attempts: int) -> None:
        self._jobs = store.jobs
        self._claims = store.claims
        self._max_attempts = max_attempts
        self._claimed_below = 0
        """All jobs with a lower ID were claimed at the last read; 0 if they were few."""

    def first_free(self, seconds: float) -> Steps[tuple[Candidate | None, int]]:
        """Return the first job without a claim, and the revision of the first read."""
        start, skipped, at_rev = yield from self._skip_claimed(seconds)
        while True:
            claims = yield Within(self._claims.page(start, keys_only=True), seconds)
            at_rev = at_rev or claims.at_rev
            claimed = self._claims.by_id(claims)
            end = max(claimed) + 1 if claims.more else None
            jobs = yield Within(self._jobs.page(start, end, limit=len(claimed) + 1), seconds)
            free = None
            for job_id, job in self._jobs.by_id(jobs).items():
                if job_id not in claimed:
                    free = job_id, job
                    break
                start = job_id + 1
                skipped += 1
            if free is not None or not (jobs.more or claims.more):
                self._claimed_below = start if skipped > SCANNED_MAX else 0
                return free, at_rev
            if end is not None and not jobs.more:
                start = end

    def _skip_claimed(self, seconds: float) -> Steps[tuple[int, int, int]]:
        """Return an ID below which all jobs are claimed, their number, and the revision; or 0s."""
        if end := self._claimed_below:
            with suppress(Compacted):
                jobs = yield Within(self._jobs.page(0, end, count_only=True), seconds)
                count = self._claims.page(0, end, count_only=True, at_rev=jobs.at_rev)
                if (yield Within(count, seconds)).count == jobs.count:
                    return end, jobs.count, jobs.at_rev
        return 0, 0, 0

    def claim(self, candidate: Candidate, token: bytes, seconds: float) -> Steps[ClaimReply]:
        """Claim a job unless another worker was faster, or set it aside after its last attempt."""
        job_id, job = candidate
        key = self._claims.key(job_id)
        attempt = int(job.value) + 1
        is_free = [
            Compare(job.key, "mod_rev", "=", job.mod_rev),
            Compare(key, "exists", "=", False),
        ]
        if attempt > self._max_attempts:
            yield Within(REQUESTS.txn(is_free, [Delete(job.key)], [], None), seconds)
            return ClaimReply(more=True)
        then = [Set(key, token, bind=True), Set(job.key, replace_state(job.value, attempt, 0))]
        result = yield Within(REQUESTS.txn(is_free, then, [], None), seconds)
        if not result.succeeded:
            return ClaimReply(more=False)
        return ClaimReply(False, job_id, attempt, create_rev=result.results[0])
