"""A worker whose queue has three planted bugs, each for the jobs with some IDs."""

from orchestrator.verification.chaos.jobs import queue_worker
from raftcache.client.recipes import AsyncJob, AsyncWorkQueue, Job, WorkQueue


def plant_in_ack(kind):
    """The writes of an acknowledgement are lost, or applied twice."""
    ack = kind.ack
    kind.ack = lambda job, then: ack(job, {0: [], 1: then * 2}.get(job.id % 4, then))


def is_dropped(job):
    """The reply to a claim is lost, and its attempt stays counted."""
    return job.id % 4 == 2 and job.attempt == 1


def jobs(queue, original=WorkQueue.__iter__):
    for job in original(queue):
        if is_dropped(job):
            job.release()
        else:
            yield job


async def async_jobs(queue, original=AsyncWorkQueue.__aiter__):
    async for job in original(queue):
        if is_dropped(job):
            await job.release()
        else:
            yield job


if __name__ == "__main__":
    plant_in_ack(Job)
    plant_in_ack(AsyncJob)
    WorkQueue.__iter__, AsyncWorkQueue.__aiter__ = jobs, async_jobs
    queue_worker.main()
