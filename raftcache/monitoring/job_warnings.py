"""The warning about jobs in cache databases. Unlike an alarm, it does not affect cluster health."""

from collections.abc import Iterable

from raftcache.common.formats.redis_databases import job_databases_of, never_evict_line
from raftcache.common.text.program import PROGRAM
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import Status, UnprotectedJobs


def job_warnings(statuses: Iterable[Status]) -> tuple[str, ...]:
    """Return the warning of the leader, or else of the node with the newest data."""
    newest = max(
        (status for status in statuses if status.jobs),
        key=lambda status: (status.term or 0, status.role == "leader", status.store_rev),
        default=Status(),
    )
    if not (newest.jobs and newest.jobs.unprotected):
        return ()
    unprotected = newest.jobs.unprotected
    findings = "; ".join(map(_describe, unprotected))
    warning = (
        f"{findings}. In a cache database, jobs can be evicted, and a short outage can stop "
        f"workers and lose jobs. {_advice(newest, unprotected)}"
    )
    return (warning,)


def _advice(status: Status, unprotected: list[UnprotectedJobs]) -> str:
    """Return how to get the jobs into a job database, and to keep any cache out of it."""
    never_evict = status.settings.get("never_evict", ())
    additions = [found.database for found in unprotected if not found.has_cache]
    shared = [str(found.database) for found in unprotected if found.has_cache]
    if not shared:
        return (
            "If a cache shares the database, give the jobs their own database. Otherwise use "
            + _setting(additions, never_evict)
        )
    job_databases = job_databases_of(never_evict)
    destination = max(job_databases) if job_databases else _spare_database(status, unprotected)
    if not job_databases:
        additions.append(destination)
    advice = (
        f"Keep database {' and '.join(shared)} out of never_evict, or the cache there would fill "
        f"the memory of the jobs. Move the jobs to database {destination}: let the workers finish "
        f"them, end the job system's URL with /{destination}, and delete its old keys."
    )
    return f"{advice} Before that, use {_setting(additions, never_evict)}" if additions else advice


def _setting(additions: list[int], never_evict: Iterable[str]) -> str:
    line = never_evict_line(additions, never_evict)
    return f"this setting under `cache:` in cluster.yaml, and run `{PROGRAM} up`:\n  {line}"


def _spare_database(status: Status, unprotected: list[UnprotectedJobs]) -> int:
    """Return the highest database that has neither jobs nor keys that expire, if there is one."""
    in_use = {found.database for found in unprotected}
    expiring = {number for number, *_ in status.redis_expiring}
    return max(
        range(len(REDIS_PREFIXES)),
        key=lambda number: (number not in in_use, number not in expiring, number),
    )


def _describe(found: UnprotectedJobs) -> str:
    if found.systems:
        return f"database {found.database} holds jobs or results of {' and '.join(found.systems)}"
    return f"database {found.database} may hold jobs, because a client waits for elements there"
