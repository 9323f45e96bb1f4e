"""Reads and changes a work queue with the steps of the client. Each write is applied once."""

import sys
from collections.abc import Iterator
from functools import partial
from typing import Any, TypeVar

from raftcache import errors
from raftcache.client.queues.job_steps import FailedRecord, JobStore, QueueStats
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.steps import Steps, Within, run_steps

from ...errors import CheckFailed, NoCluster, NoQuorum, OutcomeUnknown, TryAgain, UsageError
from .client import OneShotClient

T = TypeVar("T")

JOBS_AT_ONCE = 200


class QueueAdmin:
    """Reads and changes the queue with this prefix."""

    def __init__(self, client: OneShotClient, prefix: bytes) -> None:
        self._client = client
        self._store = JobStore(prefix)

    def stats(self) -> QueueStats:
        """Count the jobs."""
        return self._read(self._store.stats())

    def failed_ids(self, limit: int = sys.maxsize) -> list[int]:
        """Return the IDs of the first failed jobs."""
        return self._read(self._store.failed(limit, self._client.seconds))

    def last_id(self) -> int:
        """Return the highest ID of the existing jobs; 0 if there are none."""
        return self._read(self._store.last_id())

    def describe(self, ids: list[int]) -> Iterator[FailedRecord]:
        """Yield the given failed jobs, except jobs that no longer exist."""
        for start in range(0, len(ids), JOBS_AT_ONCE):
            part = ids[start : start + JOBS_AT_ONCE]
            yield from self._read(self._store.describe(part, self._client.seconds))

    def change(self, action: str, ids: list[int], below: int | None = None) -> Iterator[int]:
        """Retry or discard these failed jobs (none: all of them), or clear the queue.

        With ``below``, clearing deletes only the jobs with lower IDs.

        Yields:
            how many jobs a step has changed.
        """
        store = self._store
        seconds = self._client.seconds
        with self._client.session() as session:
            if action == "clear":
                yield self._run(session, store.clear(seconds, below))
                return
            ids = ids or self._run(session, store.failed(sys.maxsize, seconds))
            for start in range(0, len(ids), JOBS_AT_ONCE):
                yield from self._change_failed(session, action, ids[start : start + JOBS_AT_ONCE])

    def _change_failed(self, session: Session, action: str, ids: list[int]) -> Iterator[int]:
        """Change all jobs at once. Split the list if it is too long, or a job has not failed."""
        change = self._store.retry if action == "retry" else self._store.discard
        try:
            is_done = self._run(session, change(*ids))
        except UsageError:  # The limit of requests may be low.
            if len(ids) == 1:
                raise
            is_done = False
        if is_done:
            yield len(ids)
        elif half := len(ids) // 2:
            yield from self._change_failed(session, action, ids[:half])
            yield from self._change_failed(session, action, ids[half:])

    def _read(self, steps: Steps[T]) -> T:
        return run_steps(steps, self._perform_read)

    def _perform_read(self, step: Within | RequestSpec[Any]) -> Any:
        spec = step.spec if isinstance(step, Within) else step
        try:
            return spec.read(self._client.send(spec))
        except (CheckFailed, UsageError) as error:
            # The steps read again, or in smaller parts.
            if isinstance(error.__cause__, errors.Compacted | errors.TooLarge):
                raise error.__cause__ from None
            raise

    def _run(self, session: Session, steps: Steps[T]) -> T:
        return run_steps(steps, partial(self._perform, session))

    def _perform(self, session: Session, step: Within | RequestSpec[Any]) -> Any:
        spec = step.spec if isinstance(step, Within) else step
        try:
            if spec.kind is Kind.MUTATION:
                return self._client.send_once(session, spec)
            return self._perform_read(spec)
        except (TryAgain, NoCluster, NoQuorum) as error:
            if isinstance(error.__cause__, errors.OverQuota | errors.NoSpace):
                raise
            raise OutcomeUnknown(
                "the cluster has stopped answering: some jobs may have been changed",
                hint="the same command changes the remaining jobs, when the cluster answers again",
            ) from error
