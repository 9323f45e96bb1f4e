"""Generates the requests of a simulated client that produces and consumes work queue jobs."""

from random import Random
from typing import Final

from raftcache.common.formats.job_keys import CLAIMS, DATA, JOBS, encode_state, job_key

from ...generator import Fields, Request

QUEUE: Final = "queue/simulated/"
MAX_ATTEMPTS: Final = 2
JOB_IDS: Final = range(1, 1_000)
"""IDs are random, so that a new job may sort before the waiting jobs."""
DUE_MS_MAX: Final = 5_000
"""Delays end by this cluster time, which is within most runs."""


class JobRequests:
    """Generates the work queue requests of one client.

    The client also tries to end claims that it has lost, which the cluster must refuse.
    """

    def __init__(self, random: Random) -> None:
        self._random = random
        self._claims: list[Fields] = []
        """The replies to the claims that this client has not yet tried to end."""

    def draw(self, value: str) -> Request:
        """Return a request that adds a job with this value, claims a job, or ends a claim."""
        number = self._random.random()
        if self._claims and number < 0.6:
            return "txn", self._end(self._claims.pop(0))
        if number < 0.25 or number > 0.9:
            return "txn", self._put(value)
        return "claim_job", {"prefix": QUEUE, "token": value, "max_attempts": MAX_ATTEMPTS}

    def learn(self, reply: Fields) -> None:
        """Remember the reply to a claim."""
        if reply.get("job") is not None:
            self._claims.append(reply)

    def _put(self, value: str) -> Fields:
        job_id = self._random.choice(JOB_IDS)
        data = {"op": "set", "key": _key(DATA, job_id), "value": value, "if_mod_rev": 0}
        return {"then": [data, self._set_state(job_id, 0)]}

    def _end(self, claim: Fields) -> Fields:
        """Acknowledge, release or postpone a job."""
        job_id, attempt = claim["job"], claim["attempt"]
        changes = self._random.choice(
            (
                [{"op": "delete", "key": _key(folder, job_id)} for folder in (DATA, JOBS)],
                [self._set_state(job_id, attempt)],
                [self._set_state(job_id, attempt - 1)],
            )
        )
        key = _key(CLAIMS, job_id)
        reads = [{"op": "get", "key": _key(folder, job_id)} for folder in (JOBS, CLAIMS)]
        return {
            "fence": {"key": key, "create_rev": claim["create_rev"]},
            "then": [*reads, {"op": "delete", "key": key}, *changes],
        }

    def _set_state(self, job_id: int, attempts: int) -> Fields:
        due_ms = self._random.choice((0, 1, self._random.randrange(DUE_MS_MAX)))
        state = encode_state(attempts, due_ms).decode()
        return {"op": "set", "key": _key(JOBS, job_id), "value": state}


def _key(folder: bytes, job_id: int) -> str:
    return job_key(QUEUE.encode(), folder, job_id).decode()
