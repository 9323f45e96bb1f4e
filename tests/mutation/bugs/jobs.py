"""Seeded bugs in the claiming of jobs."""

from ..bug import Edit, bug

_CLAIM = "raftcache.store.apply.job_claims:_claim_or_set_aside"

JOB_BUGS = (
    bug(
        "claims a job after its last attempt",
        "a job that has had `max_attempts` is set aside",
        Edit(_CLAIM, "attempts >= command.max_attempts", "attempts > command.max_attempts"),
    ),
    bug(
        "tells a worker the first attempt every time",
        "the answer to a claim has the attempt that was counted",
        Edit(
            _CLAIM,
            "ClaimResult(False, job_id, attempts + 1, claim.create_rev, "
            "attempts > 0 and not due_ms)",
            "ClaimResult(False, job_id, 1, claim.create_rev, attempts > 0 and not due_ms)",
        ),
    ),
    bug(
        "claims a job before its delay has ended",
        "no worker gets a job during its delay",
        Edit(
            "raftcache.store.apply.job_claims:claim_job",
            "index.due(queue, keyspace.time_ms, JOBS_EXAMINED)",
            "index.due(queue, keyspace.time_ms + 1_000, JOBS_EXAMINED)",
        ),
    ),
)
