"""When the workers' reserve is used up, a write that stores an accepted job waits for memory."""

import pytest

from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, has_reply, is_write, run, send
from tests.support.waiting import wait_until

ONE = b":1\r\n"
TAKE_DUE_JOB = """ZADD later 1 job; EVAL "return redis.call('ZREM', KEYS[1], 'job')" 1 later"""
INCREMENTS = {
    "command": "HINCRBY unacked_index count 1",
    "script": """EVAL "return redis.call('HINCRBY', KEYS[1], 'count', 1)" 1 unacked_index""",
}


@pytest.fixture
def wire(cluster):
    return cluster.connect(JOBS)


def use_up_reserve(cluster):
    cluster.answer(is_write, refusal("over_quota", "no", has_job_reserve=True))


def start_waiting(cluster, wire, write):
    def attempts():
        return sum(request.get("job_write") == "worker" for request in cluster.writes)

    use_up_reserve(cluster)
    send(wire, write)
    wait_until(lambda: attempts() > 1 or has_reply(wire), "the write is retried")
    assert not has_reply(wire)


@pytest.mark.parametrize(
    ("earlier", "write"),
    [
        ("PING", "HSET shop:unacked_index tag job"),
        ("PING", """ZADD retry 1 '{"failed_at":1.5,"retry_count":0}'"""),
        ("PING", """LPUSH celery '{"retries": 1, "timelimit": null}'"""),
        ("LPOP queue", "SADD shop:__acks__.worker.default job"),
        (TAKE_DUE_JOB, "LPUSH queue job"),
    ],
)
def test_a_write_with_an_accepted_job_waits(cluster, wire, earlier, write):
    run(wire, earlier)
    start_waiting(cluster, wire, write)

    cluster.recover()

    assert wire.read() == ONE


@pytest.mark.parametrize(
    ("earlier", "write"),
    [
        ("PING", "SADD shop:jobs:stalled job"),
        ("PING", "HSET orders:unacked order 1"),
        ("PING", """ZADD retry 1 '{"retry_count":0}'"""),
        ("PING", """LPUSH celery '{"retries": 0, "timelimit": null}'"""),
        ("LPOP queue", "LPUSH queue job"),
        (TAKE_DUE_JOB, "HSET results job 1"),
    ],
)
def test_other_writes_are_refused(cluster, wire, earlier, write):
    run(wire, earlier)
    use_up_reserve(cluster)

    assert run(wire, write)[0].startswith(b"-OOM")


def test_only_the_first_push_after_taking_a_due_job_waits(cluster, wire):
    run(wire, TAKE_DUE_JOB)
    start_waiting(cluster, wire, "LPUSH queue job")
    cluster.recover()
    assert wire.read() == ONE

    use_up_reserve(cluster)

    assert wire.ask("LPUSH", "queue", "new").startswith(b"-OOM")


def lose_request(cluster):
    cluster.delay(is_write)
    cluster.await_delayed()
    cluster.node.lost.clear()
    cluster.pass_deadlines()


def lose_majority(cluster):
    cluster.lose_majority()
    cluster.pass_deadlines(5)


def lose_reply_and_majority(cluster):
    cluster.delay(is_write)
    cluster.await_delayed()
    cluster.answer(is_write, None)
    with cluster.losing_majority_after_a_write():
        cluster.node.deliver_late()
    cluster.pass_deadlines(5)


@pytest.mark.parametrize("form", INCREMENTS)
@pytest.mark.parametrize("fault", [lose_request, lose_majority, lose_reply_and_majority])
def test_a_waiting_write_is_applied_once_after_a_fault(cluster, wire, form, fault):
    start_waiting(cluster, wire, INCREMENTS[form])

    fault(cluster)
    cluster.recover()

    assert cluster.advance_until_reply(wire) == ONE
    assert wire.ask("HINCRBY", "unacked_index", "count", 0) == ONE
