"""Checks what became of the jobs of a work queue that was drained.

- An accepted job is either done or set aside, and a refused one never reaches a worker.
- The result of a job is written at most once.
- An attempt counts if, and only if, the job reached a worker or the claim expired with its session.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from typing import Literal

import msgspec

_SHOWN_MAX = 3


class Attempt(msgspec.Struct, frozen=True):
    """A job has reached a worker."""

    job: str
    id: int
    number: int
    """The number of the attempt, as the queue has counted it."""
    claim_rev: int


class Put(msgspec.Struct):
    """A producer has tried to add a job, after the revision ``after_rev``."""

    after_rev: int
    outcome: Literal["accepted", "refused", "unknown"] = "unknown"


class QueueHistory(msgspec.Struct):
    """What was recorded of a queue. Jobs have unique names."""

    max_attempts: int
    puts: dict[str, Put] = {}
    attempts: list[Attempt] = []
    results: dict[str, int] = {}
    """How often the result of each job was written."""
    set_aside: dict[str, int] = {}
    """The IDs of the jobs that are set aside."""
    expired: dict[int, set[int]] = {}
    """The revisions of the claims that expired with their session, by the ID of the job."""
    gaps: list[tuple[int, int]] = []
    """Ranges of revisions in which further claims may have expired."""


def check_work_queue(history: QueueHistory) -> list[str]:
    """Return a sentence for each kind of violation, with the first jobs that show it."""
    attempts = defaultdict(list)
    found = defaultdict(list)
    for attempt in history.attempts:
        attempts[attempt.job].append(attempt)
    for job in history.puts:
        for what in _violations(history, job, attempts[job]):
            found[what].append(job)
    return [
        f"{what} ({len(jobs):,} of {len(history.puts):,} jobs: {', '.join(jobs[:_SHOWN_MAX])})"
        for what, jobs in found.items()
    ]


def _violations(history: QueueHistory, job: str, attempts: list[Attempt]) -> Iterator[str]:
    put = history.puts[job]
    results = history.results.get(job, 0)
    is_set_aside = job in history.set_aside
    if put.outcome == "refused" and (attempts or is_set_aside):
        yield "a job was added although it was refused"
    if (put.outcome == "accepted" or attempts) and not (results or is_set_aside):
        yield "a job is gone without its result"
    if results > 1:
        yield "a result was written more than once"
    if results and is_set_aside:
        yield "a job was marked as failed although its result was written"
    numbers = [attempt.number for attempt in attempts]
    if len(set(numbers)) < len(numbers) or max(numbers, default=0) > history.max_attempts:
        yield "a job reached more workers than its attempts allow"
    claims = {attempt.claim_rev for attempt in attempts}
    if is_set_aside:
        job_id, counted, last_rev = history.set_aside[job], history.max_attempts, math.inf
    elif attempts:
        job_id, counted, last_rev = attempts[0].id, max(numbers), max(claims)
    else:
        return
    is_known = not any(first <= last_rev and put.after_rev < last for first, last in history.gaps)
    if is_known and counted > len(claims | history.expired.get(job_id, set())):
        yield "an attempt was counted although no worker got the job or died with it"
