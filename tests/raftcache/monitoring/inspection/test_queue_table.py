"""The table of all queues, and the queues that screens name as problems."""

import pytest

from raftcache.common.formats.inspect_replies import GroupInfo, JobQueue, QueueInfo
from raftcache.common.formats.job_keys import COUNTER, DATA, JOBS, encode_state, job_key
from raftcache.job_systems.queues import needs_workers
from raftcache.monitoring.inspection.queue_table import STALLED_MS, problems_in, rows_of
from raftcache.status import CollectionLength

from .job_cluster import Jobs, about

MAIL = b"queue/mail/"


def redis_list(key=b"celery", length=300, database=15, unserved_ms=95_000, **fields):
    fields = {"unserved_ms": unserved_ms, "needs_workers": needs_workers(key, "list"), **fields}
    return CollectionLength(database, key, "list", length, **fields)


def with_workers(count):
    return JobQueue(15, b"a", "list", 2, connected_workers=count, unserved_ms=85_000)


def native(claimed):
    return QueueInfo(b"mail", b"", MAIL, 1, 0, claimed, 0, 0, [], False, unserved_ms=600_000)


def group(lag):
    return GroupInfo(0, b"orders", b"billing", lag, 2, 3, unserved_ms=95_000)


@pytest.mark.parametrize(
    ("queue", "problems"),
    [
        (redis_list(), ["celery: 300 jobs, no job taken for 95 s"]),
        (redis_list(b"\x1b\n\xff"), ["\\x1b\\n\\xff: 300 jobs, no job taken for 95 s"]),
        (redis_list(unserved_ms=STALLED_MS), ["celery: 300 jobs, no job taken for 10 s"]),
        (redis_list(unserved_ms=STALLED_MS - 1), []),
        (redis_list(unserved_ms=None), []),
        (redis_list(waiting_workers=1), []),
        (redis_list(b"bull:mail:active"), []),
        (native(claimed=0), ["mail: 1 job, no job taken for 10 min"]),
        (with_workers(1), ["a: 2 jobs, no job taken for 85 s, 1 worker connected"]),
        (with_workers(0), ["a: 2 jobs, no job taken for 85 s, 0 workers connected"]),
        (native(claimed=1), []),
        (group(lag=1_000), ["orders (group billing): 1,000 jobs, no job taken for 95 s"]),
        (group(lag=0), []),
    ],
)
def test_only_jobs_that_no_worker_takes_are_a_problem(queue, problems):
    assert problems_in(rows_of([queue])) == problems


def test_the_longest_stalled_queues_come_first_with_their_databases():
    stalled = [redis_list(length=number, database=number) for number in range(2, 7)]
    others = [redis_list(b"resque:failed", 900), redis_list(length=800, unserved_ms=0)]

    rows = rows_of([*others, *stalled])

    assert [row.waiting for row in rows] == [6, 5, 4, 3, 2, 800, 900]
    first, _, _, last = problems_in(rows)
    assert first == "celery in database 6: 6 jobs, no job taken for 95 s"
    assert last == "no job taken for 10 s or more in at least 5 queues"


def put_job(jobs, job_id, due_ms=0):
    values = {
        MAIL + COUNTER: b"%d" % job_id,
        job_key(MAIL, DATA, job_id): b"job",
        job_key(MAIL, JOBS, job_id): encode_state(0, due_ms),
    }
    for key, value in values.items():
        jobs.write({"op": "set", "key": key, "value": value})


def test_a_work_queue_is_unserved_from_its_first_free_job_until_a_claim():
    jobs = Jobs()
    put_job(jobs, 1, due_ms=10**12)
    jobs.cluster.run_ms(3_000)
    assert jobs.queues().table[0].unserved_ms == 0

    put_job(jobs, 2)
    jobs.cluster.run_ms(3_000)
    put_job(jobs, 3)
    [row] = jobs.queues().table
    assert (row.last_served_ms, row.unserved_ms) == (None, about(3_000))

    session = jobs.cluster.ask(jobs.leader, "session_open", ttl_ms=60_000)["session"]
    jobs.cluster.run_ms(3_000)
    claim = {"op": "claim_job", "prefix": MAIL, "token": b"t", "max_attempts": 9}
    jobs.write({**claim, "session": session, "seq": 1})
    [row] = jobs.queues().table
    assert row.last_served_ms == row.unserved_ms == about(0)


def test_the_report_tells_an_outage_from_a_lack_of_workers():
    jobs = Jobs()
    assert jobs.queues().has_leader

    for name in jobs.cluster.names[1:]:
        jobs.cluster.kill(name)
    jobs.cluster.run_ms(3_000)

    assert not jobs.queues().has_leader
