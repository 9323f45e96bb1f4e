"""Counts what became of the accepted jobs, once the workers have emptied their queue."""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Any, Final, NamedTuple

OVERTAKEN_BY: Final = 10
"""A job is delayed if it first runs after a job that was sent this many places behind it."""


class Unfinished(NamedTuple):
    """The jobs that a library still stores, although no worker runs them."""

    unacknowledged: AbstractSet[str] = frozenset()
    """The library requeues these jobs after its timeout."""
    failed: AbstractSet[str] = frozenset()
    """The library lists these jobs as failed, now or after its timeout."""


class Outcome(NamedTuple):
    """Numbers of jobs. The help page of ``jobs restarts`` defines them."""

    jobs: int
    lost: int
    delayed: int
    stranded: int
    failed: int
    repeated: int


def count(accepted: Sequence[str], runs: Counter[str], unfinished: Unfinished) -> Outcome:
    """Count the jobs. ``accepted`` is in the order of sending, and ``runs`` of the first runs."""
    never_ran = set(accepted) - runs.keys()
    return Outcome(
        jobs=len(accepted),
        lost=len(never_ran - unfinished.unacknowledged - unfinished.failed),
        delayed=_count_overtaken(accepted, runs),
        stranded=len(never_ran & unfinished.unacknowledged),
        failed=len(unfinished.failed),
        repeated=sum(times > 1 or job in unfinished.unacknowledged for job, times in runs.items()),
    )


def _count_overtaken(accepted: Sequence[str], first_runs: Iterable[str]) -> int:
    places = {job: place for place, job in enumerate(accepted)}
    overtaken = furthest = 0
    for job in first_runs:
        furthest = max(furthest, places[job])
        overtaken += furthest - places[job] >= OVERTAKEN_BY
    return overtaken


def _names_in(texts: Iterable[str]) -> set[str]:
    return {name for text in texts for name in re.findall(r"job-\d+", text)}


def _of_celery(database: Any) -> Unfinished:
    messages = (json.loads(entry)[0] for entry in database.hvals("unacked"))
    return Unfinished(_names_in(message["headers"]["argsrepr"] for message in messages))


def _of_rq(database: Any) -> Unfinished:
    """RQ does not requeue an abandoned job unless it has retries, but marks it as failed."""
    ids = [
        *database.lrange("rq:queue:default:intermediate", 0, -1),
        *(execution.partition(":")[0] for execution in database.zrange("rq:wip:default", 0, -1)),
        *database.zrange("rq:failed:default", 0, -1),
    ]
    calls = (database.hget(f"rq:job:{job_id}", "description") or "" for job_id in ids)
    return Unfinished(failed=_names_in(calls))


def _of_dramatiq(database: Any) -> Unfinished:
    messages = (
        database.hget("dramatiq:default.msgs", message_id) or ""
        for key in database.keys("dramatiq:__acks__.*.default")
        for message_id in database.smembers(key)
    )
    return Unfinished(_names_in(messages), _names_in(database.hvals("dramatiq:default.XQ.msgs")))


def _of_bullmq(database: Any) -> Unfinished:
    def names_of(ids: Iterable[str]) -> set[str]:
        return {database.hget(f"bull:jobs:{job_id}", "name") for job_id in ids}

    return Unfinished(
        names_of(database.lrange("bull:jobs:active", 0, -1)),
        names_of(database.zrange("bull:jobs:failed", 0, -1)),
    )


def _without_acknowledgements(_database: Any) -> Unfinished:
    return Unfinished()


READ_UNFINISHED: Final[dict[str, Callable[[Any], Unfinished]]] = {
    "celery": _of_celery,
    "rq": _of_rq,
    "dramatiq": _of_dramatiq,
    "huey": _without_acknowledgements,
    "bullmq": _of_bullmq,
    "sidekiq": _without_acknowledgements,
}
"""For each library, a function that takes a Redis client with ``decode_responses``."""
