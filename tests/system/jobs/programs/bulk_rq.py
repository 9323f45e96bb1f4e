import time
from datetime import UTC, datetime

from rq.job import Job
from rq.scheduler import RQScheduler

from .bulk import LOOP_SIZE, SIZE, expect, names_of, timed
from .common import PADDING, record_run
from .with_rq import queue

redis = queue.connection


def expect_queued(jobs: list[Job]) -> None:
    names = {job.id: job.args[0] for job in jobs}
    with timed("get_job_ids"):
        ids = queue.get_job_ids()
    expect(list(names.values()), [names[job_id] for job_id in ids if job_id in names])


def add_fetch_and_empty() -> None:
    names = names_of("added")
    with timed("enqueue_many"):
        jobs = queue.enqueue_many([queue.prepare_data(record_run, (n, PADDING)) for n in names])
    expect_queued(jobs)
    with timed("fetch_many"):
        fetched = Job.fetch_many([job.id for job in jobs], redis)
    expect(names, [job.args[0] for job in fetched if job])
    with timed("get_jobs", LOOP_SIZE):
        assert queue.get_jobs(0, LOOP_SIZE)
    with timed("empty"):
        queue.empty()
    assert {job.id for job in jobs}.isdisjoint(queue.get_job_ids())
    assert not Job.exists(jobs[-1].id, redis)


def schedule_and_promote() -> None:
    moment = datetime.now(UTC)
    with timed("enqueue_at in a pipeline"), redis.pipeline() as pipeline:
        jobs = [
            queue.enqueue_at(moment, record_run, name, PADDING, pipeline=pipeline)
            for name in names_of("scheduled")
        ]
        pipeline.execute()
    assert queue.scheduled_job_registry.count == SIZE
    scheduler = RQScheduler([queue], redis)
    scheduler.acquire_locks()
    with timed("the scheduler"):
        while queue.scheduled_job_registry.count:
            scheduler.enqueue_scheduled_jobs()
    expect_queued(jobs)


def retry_and_clean_up() -> None:
    """Move the queued jobs to the registry of failed jobs, then requeue some and clean up."""
    ids, _ = redis.pipeline().lrange(queue.key, 0, -1).delete(queue.key).execute()
    registry, expiry = queue.failed_job_registry, time.time() + 86_400
    redis.zadd(registry.key, dict.fromkeys(ids, expiry))
    with timed("requeue", LOOP_SIZE):
        for job_id in registry.get_job_ids()[:LOOP_SIZE]:
            registry.requeue(job_id)
    assert registry.count == len(ids[LOOP_SIZE:])
    with timed("cleanup"):
        registry.cleanup(expiry)
    assert registry.count == 0
    queue.empty()


add_fetch_and_empty()
schedule_and_promote()
retry_and_clean_up()
