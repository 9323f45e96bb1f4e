"""The warning about jobs in cache databases. Unlike an alarm, it does not affect cluster health.

Such jobs are no problem in themselves. There is a warning only if they can be evicted, or if the
gateway does not recognize their library there, and so does not carry it through an outage.
"""

from collections.abc import Iterable
from typing import Final

from raftcache.common.formats.redis_databases import job_databases_of, never_evict_line
from raftcache.common.text.program import PROGRAM
from raftcache.job_systems.names import SAFE_IN_OUTAGES
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import Status, UnprotectedJobs

NEARLY_FULL_PERCENT: Final = 80
"""Above this part of ``cache.max_bytes``, keys with a time to live count as at risk."""


def job_warnings(statuses: Iterable[Status]) -> tuple[str, ...]:
    """Return the warning of the leader, or else of the node with the newest data."""
    newest = _newest(statuses)
    at_risk = [found for found in _found(newest) if _risks(newest, found)]
    if not at_risk:
        return ()
    findings = "; ".join(
        f"{_describe(found)}, but {', and '.join(_risks(newest, found))}" for found in at_risk
    )
    return (f"{findings}. {_advice(newest, at_risk)}",)


def cache_databases_with_jobs(statuses: Iterable[Status]) -> list[int]:
    """Return the cache databases that seem to hold jobs, at risk or not."""
    return [found.database for found in _found(_newest(statuses))]


def _newest(statuses: Iterable[Status]) -> Status:
    return max(
        (status for status in statuses if status.jobs),
        key=lambda status: (status.term or 0, status.role == "leader", status.store_rev),
        default=Status(),
    )


def _found(status: Status) -> list[UnprotectedJobs]:
    return status.jobs.unprotected if status.jobs else []


def _risks(status: Status, found: UnprotectedJobs) -> list[str]:
    """Return what can happen to the jobs of a database."""
    risks = []
    policy = "none" if found.has_kept_prefixes else status.eviction or ""
    used, limit = status.sizes.bytes or 0, status.sizes.bytes_max or 0
    if policy.startswith("allkeys"):
        risks.append(f"{policy} can evict them")
    elif policy.startswith("volatile") and used * 100 > limit * NEARLY_FULL_PERCENT:
        risks.append("the cache is nearly full, so their keys with a time to live can be evicted")
    if not (found.systems and SAFE_IN_OUTAGES.issuperset(found.systems)):
        risks.append("a short outage can stop their workers and lose jobs")
    return risks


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
    destination = max(job_databases) if job_databases else _spare_database(status)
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


def _spare_database(status: Status) -> int:
    """Return the highest database that has neither jobs nor keys that expire, if there is one."""
    in_use = {found.database for found in _found(status)}
    expiring = {number for number, *_ in status.redis_expiring}
    return max(
        range(len(REDIS_PREFIXES)),
        key=lambda number: (number not in in_use, number not in expiring, number),
    )


def _describe(found: UnprotectedJobs) -> str:
    if found.systems:
        return f"database {found.database} holds jobs or results of {' and '.join(found.systems)}"
    return f"database {found.database} may hold jobs (a client waits for elements there)"
