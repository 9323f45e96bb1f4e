"""Work queues for the asyncio client."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import Self, cast, overload

from ..block_end import after_aexit, at_end, entered, noticed_end
from ..client_base import AsyncClientBase
from ..requests.records import Operation, TxnResult
from ..requests.values import Seconds, Text, V
from .job_claims import Undos
from .job_store import QueueStats
from .queue_base import FailedJob, JobBase, Take, WorkQueueBase


class AsyncJob(JobBase[V]):
    """A :class:`Job` of an :class:`AsyncWorkQueue`, with coroutines and ``async with``."""

    async def ack(
        self, then: Sequence[Operation] = (), *, timeout: Seconds | None = None
    ) -> TxnResult:
        """Remove the job from the queue, in one transaction with the operations in ``then``."""
        return cast("TxnResult", await self._run_ack(then, timeout))

    async def release(
        self, *, delay: Seconds | None = None, timeout: Seconds | None = None
    ) -> None:
        """Return the job to its place in the queue, or set it aside after its last attempt."""
        await self._run(self._release(delay, None, timeout))

    async def __aenter__(self) -> Self:
        """Return the job."""
        at_end(entered(), partial(after_aexit, asyncio.get_running_loop(), self._abandon_block))
        return self

    @noticed_end
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Acknowledge or release the job, unless the block has done so."""
        await self._run(self._leave_block(error))


class AsyncWorkQueue(WorkQueueBase[V]):
    """A :class:`WorkQueue` for an :class:`AsyncClient`, with the same methods as coroutines.

        async for job in AsyncWorkQueue(cache, "mail"):
            async with job:
                await send(job.value)

    Both kinds of clients can share a queue.
    """

    def __init__(
        self,
        client: AsyncClientBase[V],
        name: str,
        *,
        max_attempts: int = 5,
        retry_delay: Seconds = 0.0,
    ) -> None:
        super().__init__(client, name, max_attempts, retry_delay)

    async def put(
        self, value: V | Text, *, delay: Seconds = 0.0, timeout: Seconds | None = None
    ) -> int:
        """Add a job at the end of the queue, and return its ID."""
        return (await self.put_many([value], delay=delay, timeout=timeout))[0]

    async def put_many(
        self, values: Iterable[V | Text], *, delay: Seconds = 0.0, timeout: Seconds | None = None
    ) -> list[int]:
        """Add any number of jobs in order, and return their IDs."""
        return cast("list[int]", await self._run(self._put(values, delay, timeout)))

    @overload
    async def get(self, timeout: None = None) -> AsyncJob[V]: ...
    @overload
    async def get(self, timeout: Seconds) -> AsyncJob[V] | None: ...
    async def get(self, timeout: Seconds | None = None) -> AsyncJob[V] | None:
        """Wait for the first job that no worker has, and claim it. None: the timeout passed."""
        return await self._get(partial(self._take, timeout))

    async def _get(self, take: Take) -> AsyncJob[V] | None:
        undos: Undos = []
        try:
            return self._deliver(AsyncJob, await self._run(take(undos)), undos)
        except BaseException:
            self._claims.abandon(undos)
            raise

    async def __aiter__(self) -> AsyncIterator[AsyncJob[V]]:
        """Claim and yield one job after the other, forever. An outage is logged, not raised."""
        while True:
            if job := await self._get(self._take_despite_outages):
                yield job

    async def stats(self, *, timeout: Seconds | None = None) -> QueueStats:
        """Return how many jobs are waiting, claimed and set aside."""
        return cast("QueueStats", await self._run(self._store.stats(), timeout))

    async def failed(
        self, limit: int = 1_000, *, timeout: Seconds | None = None
    ) -> list[FailedJob[V]]:
        """Return the first ``limit`` jobs that are set aside, in order."""
        return cast("list[FailedJob[V]]", await self._run(self._failed(limit, timeout), timeout))

    async def retry(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Return a job that is set aside to its place, with new attempts. False: there is none."""
        return cast("bool", await self._run(self._store.retry(job_id), timeout))

    async def discard(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Delete a job that is set aside. False: there is none."""
        return cast("bool", await self._run(self._store.discard(job_id), timeout))

    async def clear(self, *, timeout: Seconds | None = None) -> int:
        """Delete all jobs, also claimed and failed ones, and return how many there were."""
        return cast("int", await self._run(self._store.clear(self._seconds(timeout))))
