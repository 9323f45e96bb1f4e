"""Workers that take jobs from one queue and acknowledge them, with the public client only."""

import asyncio
import math
import multiprocessing
import time
from functools import partial
from typing import Final

from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import AsyncWorkQueue

from .work import VALUE, Sample, Work, percentile, say

NAME: Final = "bench"
TASKS_MAX: Final = 8
"""The workers of one process."""
JOBS_PER_SECOND_MAX: Final = 8_000
"""The queue is filled for this rate."""
TIMEOUT_SECONDS: Final = 60.0


def measure(target: str, work: Work) -> Sample:
    """Fill the queue, and let ``work.callers`` workers take jobs until the time is over."""
    tasks = [min(TASKS_MAX, left) for left in range(work.callers, 0, -TASKS_MAX)]
    with multiprocessing.get_context("fork").Pool(len(tasks)) as pool:
        pool.apply(_fill, (target, math.ceil(JOBS_PER_SECOND_MAX * (work.warm_up + work.seconds))))
        begin = time.monotonic() + work.warm_up
        running = pool.map_async(partial(_process, target, begin, begin + work.seconds), tasks, 1)
        running.wait(begin - time.monotonic())
        say("begin")
        parts = running.get()
        say("end")
    latencies = sorted(latency for part, _, _ in parts for latency in part)
    seconds = max(end for _, end, _ in parts) - begin
    cpu_seconds = sum(spent for _, _, spent in parts)
    return Sample(
        per_second=len(latencies) / seconds,
        p50_ms=percentile(latencies, 50) * 1_000,
        p99_ms=percentile(latencies, 99) * 1_000,
        driver_us=cpu_seconds / len(latencies) * 1e6,
        driver_cores=cpu_seconds / seconds,
    )


def _fill(target: str, jobs: int) -> None:
    with Client(target, timeout=TIMEOUT_SECONDS) as cache:
        queue = cache.queue(NAME)
        queue.put_many([VALUE] * (jobs - queue.stats().waiting))


def _process(target: str, begin: float, end: float, tasks: int) -> tuple[list[float], float, float]:
    return asyncio.run(_run_workers(target, begin, end, tasks))


async def _run_workers(
    target: str, begin: float, end: float, tasks: int
) -> tuple[list[float], float, float]:
    """Return the durations of the jobs after ``begin``, the time of the end, and the CPU time."""
    latencies: list[float] = []
    async with AsyncClient(target, timeout=TIMEOUT_SECONDS) as cache:
        workers = [asyncio.create_task(_work(cache.queue(NAME), latencies)) for _ in range(tasks)]
        await asyncio.sleep(begin - time.monotonic())
        latencies.clear()
        cpu = time.process_time()
        while time.monotonic() < end or not latencies:
            pause = max(0.01, end - time.monotonic())
            for failed in (await asyncio.wait(workers, timeout=pause))[0]:
                failed.result()
        measured = list(latencies), time.monotonic(), time.process_time() - cpu
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
    return measured


async def _work(queue: AsyncWorkQueue[bytes], latencies: list[float]) -> None:
    while True:
        began = time.monotonic()
        if (job := await queue.get(timeout=0)) is None:
            raise RuntimeError("the queue is empty: raise JOBS_PER_SECOND_MAX")
        await job.ack()
        latencies.append(time.monotonic() - began)
