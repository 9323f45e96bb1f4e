"""The warning about jobs in cache databases. Unlike an alarm, it does not affect cluster health."""

from collections.abc import Iterable

from ..common.program import PROGRAM
from ..common.redis_databases import never_evict_line
from ..status import Status, UnprotectedJobs


def job_warnings(statuses: Iterable[Status]) -> tuple[str, ...]:
    """Return the warning of the leader, or else of the node with the newest data."""
    newest = max(
        (status for status in statuses if status.jobs),
        key=lambda status: (status.term or 0, status.role == "leader", status.store_rev),
        default=Status(),
    )
    if not (newest.jobs and newest.jobs.unprotected):
        return ()
    databases = [found.database for found in newest.jobs.unprotected]
    findings = "; ".join(map(_describe, newest.jobs.unprotected))
    line = never_evict_line(databases, newest.settings.get("never_evict", ()))
    warning = (
        f"{findings}. In a cache database, jobs can be evicted, and a short outage can stop "
        f"workers and lose jobs. Use this setting under `cache:` in cluster.yaml, and run "
        f"`{PROGRAM} up`:\n  {line}"
    )
    return (warning,)


def _describe(found: UnprotectedJobs) -> str:
    if found.systems:
        return f"database {found.database} holds jobs or results of {' and '.join(found.systems)}"
    return f"database {found.database} may hold jobs, because a client waits for elements there"
