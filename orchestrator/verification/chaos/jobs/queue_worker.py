"""A worker process of ``load.work_queue``: ``queue_worker KIND ENDPOINTS TIMEOUT_SECONDS``.

It prints each attempt as a line of JSON. It ends only if the queue has broken a promise.
"""

import asyncio
import os
import random
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import msgspec

from raftcache.client import AsyncClient, Client, Incr, OverQuota, RequestError
from raftcache.client.recipes import AsyncJob, AsyncWorkQueue, Job, WorkQueue
from raftcache.common.system.parent_watch import ParentWatch

from ...checker.work_queue import Attempt

QUEUE: Final = "chaos"
RESULTS: Final = "results/"
MAX_ATTEMPTS: Final = 3
LOOPS: Final = 3
"""The threads or tasks of a process."""
SESSION_TTL_S: Final = 3.0
WORK_S_MAX: Final = 0.2
RETRY_DELAY_S: Final = 0.05


class _JobError(Exception):
    """An attempt fails, as its job demands."""


def job_value(name: str, size: int, failures: int) -> bytes:
    """Return the value of a job whose first ``failures`` attempts fail."""
    head = f"{name} {size} {failures} ".encode()
    return head + random.Random(name).randbytes(size - len(head))


def name_of(value: bytes) -> str:
    """Return the name of a job."""
    return value.partition(b" ")[0].decode()


def _begin(job: Job[bytes] | AsyncJob[bytes]) -> tuple[float, list[Incr]]:
    """Record an attempt, and return how long it takes and what it writes."""
    name = name_of(job.value)
    (size, failures) = map(int, job.value.split(b" ", 3)[1:3])
    os.write(
        1, msgspec.json.encode(Attempt(name, job.id, job.attempt, job.fence.create_rev)) + b"\n"
    )
    if job.value != job_value(name, size, failures):
        raise ValueError(f"the value of job {name} is damaged")
    if job.attempt <= failures:
        raise _JobError
    return random.Random(job.fence.create_rev).uniform(0, WORK_S_MAX), [Incr(RESULTS + name)]


@contextmanager
def _continuing() -> Iterator[None]:
    """Ignore the errors that a worker must expect. A full cache must not cause any."""
    try:
        yield
    except OverQuota:
        raise
    except (RequestError, _JobError):
        pass


def _work(queue: WorkQueue[bytes]) -> None:
    for job in queue:
        with _continuing(), job:
            seconds, writes = _begin(job)
            time.sleep(seconds)
            with _continuing():  # the end of the block must know that it has failed
                job.ack(writes)


async def _work_async(queue: AsyncWorkQueue[bytes]) -> None:
    async for job in queue:
        with _continuing():
            async with job:
                seconds, writes = _begin(job)
                await asyncio.sleep(seconds)
                with _continuing():
                    await job.ack(writes)


async def _watch(parent: ParentWatch) -> None:
    while True:
        parent.check()
        await asyncio.sleep(1)


async def _run(parent: ParentWatch, kind: str, endpoints: str, timeout_s: str) -> None:
    options: dict[str, Any] = {"timeout": float(timeout_s), "session_ttl": SESSION_TTL_S, "key": ""}
    client: Any = (Client if kind == "blocking" else AsyncClient)(endpoints, **options)
    queue = client.queue(QUEUE, max_attempts=MAX_ATTEMPTS, retry_delay=RETRY_DELAY_S)
    loops = [
        asyncio.to_thread(_work, queue) if kind == "blocking" else _work_async(queue)
        for _ in range(LOOPS)
    ]
    try:
        await asyncio.gather(_watch(parent), *loops)
    except Exception:  # noqa: BLE001 - the verdict shows it
        traceback.print_exc()
    os._exit(1)  # the other threads never end


def main() -> None:
    """Work until this process or its parent is killed."""
    asyncio.run(_run(ParentWatch(), *sys.argv[1:]))


if __name__ == "__main__":
    main()
