"""The keys of job libraries are combined into queues, and only counted figures are shown."""

import pytest

from raftcache.node import inspection
from raftcache.node.jobs.waiting_workers import VALID_MS
from raftcache.store.collections.actions import Put
from tests.raftcache.store.elements import add_scores, push, write
from tests.support.job_keys import SIDEKIQ_JOB

from .job_cluster import Jobs, about

DATABASE = b"redis/15/"
HOUR_MS = 3_600_000
WALL_MS = 1_800_000_000_000
DIGEST = b"0123456789abcdef" * 2
BULLMQ_FIELD = b"opts.maxLenEvents"


@pytest.fixture
def jobs():
    return Jobs()


def a_list(name):
    return push(DATABASE + name, b"job")


def a_zset(name, member=b"job", score=1):
    return add_scores(DATABASE + name, {member: score})


def a_hash(name, *more_fields):
    fields = [b"field", *more_fields]
    return write(DATABASE + name, "hash", Put(fields, [b"1"] * len(fields)))


def a_set(name, member):
    return write(DATABASE + name, "set", Put([member]))


def figures(jobs):
    """Return the waiting, delayed, pending and failed jobs of each row."""
    return {
        row.name: (row.waiting_text(), row.delayed, row.pending, row.failed)
        for row in jobs.queues().rows
    }


@pytest.mark.parametrize(
    ("writes", "rows"),
    [
        (
            [a_list(b"celery"), a_zset(b"unacked_index"), a_zset(b"_kombu.binding_deadlines")],
            {b"celery": ("1", None, None, None)},
        ),
        (
            [a_zset(b"rq:failed:a"), a_zset(b"rq:scheduled:a"), a_zset(b"rq:finished:a")],
            {b"rq:queue:a": ("0", 1, 0, 1)},
        ),
        (
            [a_zset(b"my:app:wip:a"), a_set(b"my:app:queues", b"my:app:queue:a")],
            {b"my:app:queue:a": ("0", 0, 1, 0)},
        ),
        (
            [a_list(b"resque:queue:a"), a_set(b"resque:queues", b"a"), a_list(b"resque:failed")],
            {b"resque:queue:a": ("1", None, None, None), b"resque:failed": ("-", None, None, 1)},
        ),
        (
            [a_list(b"bull:a:wait"), a_zset(b"bull:a:prioritized"), a_list(b"bull:a:7:logs")],
            {b"bull:a:wait": ("2", 0, 0, 0)},
        ),
        (
            [a_zset(b"{x}:a:failed"), a_list(b"{x}:a:7:logs"), a_hash(b"{x}:a:meta", BULLMQ_FIELD)],
            {b"{x}:a:wait": ("0", 0, 0, 1)},
        ),
        (
            [a_list(b"a"), a_list(b"a\x06\x163"), a_list(b"a\x06\x169"), a_list(b"b\x06\x161")],
            {b"a": ("3", None, None, None), b"b": ("1", None, None, None)},
        ),
        ([a_list(DIGEST), a_zset(b"shop:__heartbeats__")], {}),
        (
            [a_list(b"dramatiq:a.DQ"), a_hash(b"dramatiq:a.DQ.msgs"), a_zset(b"dramatiq:a.XQ")],
            {b"dramatiq:a": ("0", 1, None, 1)},
        ),
        (
            [a_zset(b"huey.redis.a"), a_zset(b"huey.schedule.a")],
            {b"huey.redis.a": ("1", 1, None, None)},
        ),
        (
            [a_zset(b"dead", SIDEKIQ_JOB), a_zset(b"retry", SIDEKIQ_JOB)],
            {b"dead": ("-", None, None, 1), b"retry": ("-", 1, None, None)},
        ),
        ([a_list(b"saq:a:active")], {b"saq:a:queued": ("0", None, 1, None)}),
        ([a_zset(b"mail"), a_hash(b"arq:job:job")], {b"mail": ("1", 0, 0, None)}),
    ],
)
def test_the_keys_of_a_library_form_its_queues(jobs, writes, rows):
    for request in writes:
        jobs.write(request)

    assert figures(jobs) == rows


def test_results_are_no_queue_if_their_library_uses_another_job_database(jobs):
    jobs.write(a_list(DIGEST))
    jobs.write(add_scores(b"redis/14/shop:__heartbeats__", {b"worker": 1}))
    assert DIGEST in figures(jobs)

    jobs.protect("redis/14/", "redis/15/")

    assert not figures(jobs)


def test_similar_keys_of_other_programs_have_only_a_length(jobs):
    names = [b"logins:failed", b"logins:failed:today", b"dead", b"schedule", b"a:b.XQ"]
    names += [b"tickets:prioritized", b"shop:executions:" + DIGEST]
    jobs.write(a_hash(b"logins:meta"))
    for name in names:
        jobs.write(a_zset(name))

    assert figures(jobs) == dict.fromkeys(names, ("(1)", None, None, None))


def test_lists_that_are_only_named_like_the_keys_of_a_library_are_queues(jobs):
    names = [DIGEST, b"app:user:7:logs", b"app:active", b"app:paused", b"a:intermediate", b"a:rtt"]
    jobs.write(a_hash(b"bull:mail:meta", BULLMQ_FIELD))
    for name in names:
        jobs.write(a_list(name))

    assert figures(jobs) == dict.fromkeys(names, ("1", None, None, None))
    assert all(row.needs_workers for row in jobs.queues().table)


def test_programs_still_find_a_row_for_each_key(jobs):
    names = [b"rq:failed:a", b"bull:a:prioritized", b"unacked_index"]
    for name in names:
        jobs.write(a_zset(name))

    assert {row.name: row.waiting for row in jobs.queues().table} == dict.fromkeys(names, 1)


def test_a_timed_job_waits_only_while_it_is_due_and_not_running(jobs):
    for process in jobs.cluster.running:
        process.server.wall_clock = lambda: WALL_MS / 1_000
    for member, hours in ((b"a", -2), (b"b", -1), (b"c", 1)):
        jobs.write(a_zset(b"arq:queue", member, WALL_MS + hours * HOUR_MS))
    jobs.cluster.run_ms(4_000)
    assert figures(jobs) == {b"arq:queue": ("2", 1, 0, None)}
    assert jobs.queues().rows[0].unserved_ms == about(4_000)

    for member in (b"a", b"of-another-queue"):
        jobs.write({"op": "set", "key": DATABASE + b"arq:in-progress:" + member, "value": b"1"})

    assert figures(jobs) == {b"arq:queue": ("1", 1, 1, None)}
    assert jobs.queues().rows[0].unserved_ms == about(0)


def test_the_report_says_whether_keys_were_left_out(jobs, monkeypatch):
    monkeypatch.setattr(inspection, "EXAMINED_COLLECTIONS", 1)
    jobs.write(a_list(b"first"))
    assert not jobs.queues().has_more_keys

    jobs.write(a_list(b"second"))
    assert jobs.queues().has_more_keys


def test_workers_have_a_number_only_if_they_were_counted(jobs):
    def connected():
        return jobs.queues().rows[0].connected_workers

    two_workers = [(15, b"celery", "list", b"", 2)]
    jobs.write(a_list(b"celery"))
    assert connected() is None
    jobs.report("first", connected=two_workers)
    jobs.report("second", connected=two_workers)
    assert connected() == 4
    jobs.report("of an older release")
    assert connected() is None

    jobs.cluster.run_ms(VALID_MS)
    jobs.report("first", connected=[])
    assert connected() is None, "the busy workers of the lost gateway may have reconnected"
    jobs.report("first", connected=two_workers)
    assert connected() == 2
    jobs.report("first", connected=[])
    assert connected() == 0
