"""Work queues for the blocking client."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from types import TracebackType
from typing import Self, cast, overload

from ..block_end import at_end, entered, noticed_end
from ..client_base import BlockingClientBase
from ..requests.records import Operation, TxnResult
from ..requests.values import Seconds, Text, V
from .job_claims import Undos
from .job_store import QueueStats
from .queue_base import FailedJob, JobBase, Take, WorkQueueBase


class Job(JobBase[V]):
    """A job that this worker has claimed, returned by :meth:`WorkQueue.get`.

    A ``with`` block acknowledges it at its end, or releases it if the block raises an exception
    or has called an ``ack`` that failed.
    """

    def ack(self, then: Sequence[Operation] = (), *, timeout: Seconds | None = None) -> TxnResult:
        """Remove the job from the queue, in one transaction with the operations in ``then``.

        Raises:
            Fenced: The claim has ended, and another worker may have the job. Nothing was changed.
            DefiniteError: An operation failed. Nothing was changed, and the job is still claimed.
            IndefiniteError: Either all of it took effect, or the job is released.
        """
        return cast("TxnResult", self._run_ack(then, timeout))

    def release(self, *, delay: Seconds | None = None, timeout: Seconds | None = None) -> None:
        """Return the job to its place in the queue, or set it aside after its last attempt.

        No worker gets it for ``delay`` seconds; by default, that follows from the ``retry_delay``
        of the queue. This has no effect if the claim has ended.

        Raises:
            RequestError: The cluster did not answer. The client keeps trying in the background.
        """
        self._run(self._release(delay, None, timeout))

    def __enter__(self) -> Self:
        """Return the job."""
        at_end(entered(), self._abandon_block)
        return self

    @noticed_end
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Acknowledge or release the job, unless the block has done so."""
        self._run(self._leave_block(error))


class WorkQueue(WorkQueueBase[V]):
    """A queue of jobs with a name. Jobs are taken in order, each by one worker at a time.

        for job in WorkQueue(cache, "mail"):
            with job:
                send(job.value)

    A job stays in the queue until it is acknowledged, and is never evicted. If its worker releases
    it, or the session of the worker ends, the next worker gets it. After ``max_attempts`` claims
    it is set aside; all workers should use the same number. Values use the codec of the client.

    After a failed attempt, a job waits for ``retry_delay`` seconds. The delay doubles with each
    attempt up to an hour, and up to half of it is added at random.
    """

    def __init__(
        self,
        client: BlockingClientBase[V],
        name: str,
        *,
        max_attempts: int = 5,
        retry_delay: Seconds = 0.0,
    ) -> None:
        super().__init__(client, name, max_attempts, retry_delay)

    def put(self, value: V | Text, *, delay: Seconds = 0.0, timeout: Seconds | None = None) -> int:
        """Add a job at the end of the queue, and return its ID.

        No worker gets it for ``delay`` seconds, while later jobs pass it.

        Raises:
            Unsupported: There is a delay, and not all nodes are upgraded. The job was not added.
            OverQuota: The cache is full. The job was not added.
        """
        return self.put_many([value], delay=delay, timeout=timeout)[0]

    def put_many(
        self, values: Iterable[V | Text], *, delay: Seconds = 0.0, timeout: Seconds | None = None
    ) -> list[int]:
        """Add any number of jobs in order, and return their IDs.

        Up to 500 jobs with up to 512 KiB are added atomically. More need several requests, each
        with this ``timeout``.

        Raises:
            OutcomeUnknown: The first jobs may have been added. If a later request was refused,
                ``extra["done"]`` is their number.
        """
        return cast("list[int]", self._run(self._put(values, delay, timeout)))

    @overload
    def get(self, timeout: None = None) -> Job[V]: ...
    @overload
    def get(self, timeout: Seconds) -> Job[V] | None: ...
    def get(self, timeout: Seconds | None = None) -> Job[V] | None:
        """Wait for the first job that no worker has, and claim it.

        Return None after ``timeout`` seconds; 0 does not wait, and None waits forever. Each
        request has the timeout of the client, so a failover does not make a short wait fail.

        Raises:
            Unsupported: The client has no session.
            RequestError: The cluster did not answer. No job is claimed.
        """
        return self._get(partial(self._take, timeout))

    def _get(self, take: Take) -> Job[V] | None:
        undos: Undos = []
        try:
            return self._deliver(Job, self._run(take(undos)), undos)
        except BaseException:
            self._claims.abandon(undos)
            raise

    def __iter__(self) -> Iterator[Job[V]]:
        """Claim and yield one job after the other, forever. An outage is logged, not raised."""
        while True:
            if job := self._get(self._take_despite_outages):
                yield job

    def stats(self, *, timeout: Seconds | None = None) -> QueueStats:
        """Return how many jobs are waiting, claimed and set aside."""
        return cast("QueueStats", self._run(self._store.stats(), timeout))

    def failed(self, limit: int = 1_000, *, timeout: Seconds | None = None) -> list[FailedJob[V]]:
        """Return the first ``limit`` jobs that are set aside, in order."""
        return cast("list[FailedJob[V]]", self._run(self._failed(limit, timeout), timeout))

    def retry(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Return a job that is set aside to its place, with new attempts. False: there is none."""
        return cast("bool", self._run(self._store.retry(job_id), timeout))

    def discard(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Delete a job that is set aside. False: there is none."""
        return cast("bool", self._run(self._store.discard(job_id), timeout))

    def clear(self, *, timeout: Seconds | None = None) -> int:
        """Delete all jobs, also claimed and failed ones, and return how many there were.

        Each 1,000 jobs need several requests, each with this ``timeout``. After an error, the first
        jobs may have been deleted.
        """
        return cast("int", self._run(self._store.clear(self._seconds(timeout))))
