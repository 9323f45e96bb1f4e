"""Work queues for the asyncio client."""

from collections.abc import AsyncIterator, Iterable, Sequence
from types import TracebackType
from typing import Self, cast, overload

from ..async_client import AsyncClient
from ..public_names import public
from ..requests.records import Operation, TxnResult
from ..requests.values import Seconds, Text, V
from .job_store import QueueStats, Undo
from .queue_base import FailedJob, JobBase, WorkQueueBase


@public
class AsyncJob(JobBase[V]):
    """A :class:`Job` of an :class:`AsyncWorkQueue`, with coroutines and ``async with``."""

    async def ack(
        self, then: Sequence[Operation] = (), *, timeout: Seconds | None = None
    ) -> TxnResult:
        """Remove the job from the queue, in one transaction with the operations in ``then``."""
        return cast("TxnResult", await self._run(self._ack(then), timeout))

    async def release(self, *, timeout: Seconds | None = None) -> None:
        """Return the job to its place in the queue, or set it aside after its last attempt."""
        await self._run(self._release(), timeout)

    async def __aenter__(self) -> Self:
        """Return the job."""
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Acknowledge or release the job, unless the block has done so."""
        await self._run(self._leave_block(has_failed=kind is not None))


class AsyncWorkQueue(WorkQueueBase[V]):
    """A :class:`WorkQueue` for an :class:`AsyncClient`, with the same methods as coroutines.

        async for job in AsyncWorkQueue(cache, "mail"):
            async with job:
                await send(job.value)

    Both kinds of clients can share a queue.
    """

    def __init__(self, client: AsyncClient[V], name: str, *, max_attempts: int = 5) -> None:
        super().__init__(client, name, max_attempts)

    async def put(self, value: V | Text, *, timeout: Seconds | None = None) -> int:
        """Add a job at the end of the queue, and return its ID."""
        return (await self.put_many([value], timeout=timeout))[0]

    async def put_many(
        self, values: Iterable[V | Text], *, timeout: Seconds | None = None
    ) -> list[int]:
        """Add any number of jobs in order, and return their IDs."""
        return cast("list[int]", await self._run(self._put(values, timeout)))

    @overload
    async def get(self, timeout: None = None) -> AsyncJob[V]: ...
    @overload
    async def get(self, timeout: Seconds) -> AsyncJob[V] | None: ...
    async def get(self, timeout: Seconds | None = None) -> AsyncJob[V] | None:
        """Wait for the first job that no worker has, and claim it. None: the timeout passed."""
        undo: Undo = []
        try:
            claim = await self._run(self._take(timeout, undo))
            return None if claim is None else AsyncJob(self, claim)
        except BaseException:
            self._abandon(undo)
            raise

    async def __aiter__(self) -> AsyncIterator[AsyncJob[V]]:
        """Claim and yield one job after the other, forever."""
        while True:
            yield await self.get()

    async def stats(self, *, timeout: Seconds | None = None) -> QueueStats:
        """Return how many jobs are waiting, claimed and set aside."""
        return cast("QueueStats", await self._run(self._store.stats(), timeout))

    async def failed(
        self, limit: int = 1_000, *, timeout: Seconds | None = None
    ) -> list[FailedJob[V]]:
        """Return the first ``limit`` jobs that are set aside, in order."""
        return cast("list[FailedJob[V]]", await self._run(self._failed(limit), timeout))

    async def retry(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Return a job that is set aside to its place, with new attempts. False: there is none."""
        return cast("bool", await self._run(self._store.retry(job_id), timeout))

    async def discard(self, job_id: int, *, timeout: Seconds | None = None) -> bool:
        """Delete a job that is set aside. False: there is none."""
        return cast("bool", await self._run(self._store.discard(job_id), timeout))
