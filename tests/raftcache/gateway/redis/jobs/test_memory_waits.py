"""When the workers' reserve is used up or a disk is full, every write of a worker waits."""

import gc
import socket

import pytest

from raftcache.errors import RequestError
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, has_reply, is_write, read, run, send
from tests.support.waiting import wait_until

ONE = b":1\r\n"
DIGEST = "0123456789abcdef" * 2
TAKE_DUE_JOB = """ZADD later 1 job; EVAL "return redis.call('ZREM', KEYS[1], 'job')" 1 later"""
RECORD_TASK = """MULTI; ZADD unacked_index 1 tag; HSET unacked tag '{"id": "taken"}'; EXEC"""
DELETE_SCRIPT = """EVAL "return redis.call('DEL', KEYS[1])" 1 old"""
PUSH_SCRIPT = """EVAL "for i = 1, ARGV[1] do redis.call('RPUSH', KEYS[1], 'line') end" 1 log"""
WRITES = {
    "command": ("RPUSH log line", 1),
    "long command": ("RPUSH log" + " line" * 2_000, 2_000),
    "pipeline": ("RPUSH log line; LLEN log; RPUSH log line", 2),
    "transaction": ("MULTI; RPUSH log line; EXEC", 1),
    "long transaction": ("MULTI; " + "RPUSH log line; " * 300 + "EXEC", 300),
    "large transaction": ("MULTI; " + "RPUSH log line; " * 10_100 + "EXEC", 10_100),
    "script": (f"{PUSH_SCRIPT} 1", 1),
    "large script": (f"{PUSH_SCRIPT} 3000", 3_000),
}
"""Each form of a write, and how many elements it adds."""
FULL_DISK = refusal("no_space", "no")
"""What nodes reply if a disk is full."""
INCREMENTS = {
    "command": "HINCRBY counts count 1",
    "script": """EVAL "return redis.call('HINCRBY', KEYS[1], 'count', 1)" 1 counts""",
}


@pytest.fixture
def wire(cluster):
    return cluster.connect(JOBS)


def use_up_reserve(cluster):
    cluster.answer(is_write, refusal("over_quota", "no", has_job_reserve=True))


def adds_line(request):
    return is_write(request) and "b'line'" in repr(request)


def refuse_lines(cluster):
    cluster.answer(adds_line, refusal("over_quota", "no", has_job_reserve=True))


def start_waiting(cluster, wire, write):
    def attempts():
        return sum(request.get("job_write") == "worker" for request in cluster.writes)

    use_up_reserve(cluster)
    send(wire, write)
    wait_until(lambda: attempts() > 1 or has_reply(wire), "the write is retried")
    assert not has_reply(wire)


def kinds(cluster):
    return [request["job_write"] for request in cluster.writes if "job_write" in request]


@pytest.mark.slow
@pytest.mark.parametrize("form", WRITES)
def test_every_form_of_a_workers_write_waits(cluster, wire, form):
    run(wire, "LPOP queue")
    write, count = WRITES[form]
    refuse_lines(cluster)
    send(wire, write)
    wait_until(lambda: kinds(cluster).count("worker") > 2, "the write is retried")

    cluster.recover()

    assert not [reply for reply in read(wire, write.count(";") + 1) if b"-OOM" in reply]
    assert wire.ask("LLEN", "log") == b":%d\r\n" % count


@pytest.mark.slow
@pytest.mark.parametrize("form", WRITES)
def test_every_form_of_a_producers_write_is_refused(cluster, wire, form):
    refuse_lines(cluster)

    assert run(wire, WRITES[form][0])[-1].startswith(b"-OOM")
    assert "worker" not in kinds(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("form", WRITES)
@pytest.mark.parametrize("is_refused", [adds_line, is_write])
def test_every_form_of_a_workers_write_waits_for_disk_space(cluster, wire, form, is_refused):
    """A full log refuses all writes. Before that, a node refuses only new data."""
    run(wire, "LPOP queue")
    write, count = WRITES[form]
    cluster.forget_requests()
    cluster.answer(is_refused, FULL_DISK)
    send(wire, write)
    wait_until(lambda: sum(map(is_refused, cluster.writes)) > 4, "the write is retried")

    cluster.recover()

    assert not [reply for reply in read(wire, write.count(";") + 1) if reply.startswith(b"-")]
    assert wire.ask("LLEN", "log") == b":%d\r\n" % count


@pytest.mark.slow
@pytest.mark.parametrize("form", WRITES)
def test_every_form_of_a_producers_write_is_refused_on_a_full_disk(cluster, wire, form):
    cluster.answer(adds_line, FULL_DISK)

    assert b"no_space" in run(wire, WRITES[form][0])[-1]


@pytest.mark.slow
def test_a_scheduler_waits_if_a_full_disk_refuses_to_begin_its_large_transaction(cluster, wire):
    run(wire, "ZADD later 1 job")
    run(wire, "ZREM later job")
    cluster.forget_requests()
    cluster.answer(is_write, FULL_DISK)
    count = send(wire, WRITES["large transaction"][0])
    wait_until(lambda: sum(each.get("step") == "begin" for each in cluster.writes) > 2, "a retry")

    cluster.recover()

    assert read(wire, count)[-1].startswith(b"*10100")


@pytest.mark.slow
def test_the_attempts_of_a_waiting_write_leave_nothing_in_memory(cluster, wire):
    def count_errors():
        gc.collect()
        return sum(issubclass(type(each), RequestError) for each in gc.get_objects())

    run(wire, "LPOP queue")
    start_waiting(cluster, wire, "RPUSH log line")
    before = count_errors()

    for _ in range(30):
        cluster.advance(1)

    assert count_errors() < before + 10


@pytest.mark.slow
@pytest.mark.parametrize("form", WRITES)
def test_a_waiting_write_does_not_keep_others_from_freeing_memory(cluster, wire, form):
    run(wire, "LPOP queue; RPUSH log old")
    refuse_lines(cluster)
    send(wire, WRITES[form][0])
    wait_until(lambda: "worker" in kinds(cluster), "the write is refused")

    assert cluster.connect(JOBS).ask("DEL", "log") == ONE


@pytest.mark.parametrize(
    "pipeline", ["DEL old; RPUSH log line", f"{DELETE_SCRIPT}; {PUSH_SCRIPT} 1"]
)
def test_the_commands_before_a_waiting_write_are_executed(cluster, wire, pipeline):
    run(wire, "LPOP queue; SET old 1")
    refuse_lines(cluster)
    send(wire, pipeline)

    other = cluster.connect(JOBS)
    wait_until(lambda: other.ask("EXISTS", "old") != ONE, "the pipeline has freed memory")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("earlier", "write"),
    [
        ("BLPOP queue 0.01", "SADD any job"),
        (f"BLPOP {DIGEST} 0.01", "SADD any job"),
        ("BZPOPMIN queue 0.01", "SADD any job"),
        ("LMOVE queue running LEFT LEFT", "SADD any job"),
        ("ZPOPMIN queue", "SADD any job"),
        (TAKE_DUE_JOB, "LPUSH queue job"),
        ("ZREM due job", "HSET results job 1"),
        ("ZREM due job", "LPUSH queue job"),
        ("ZREMRANGEBYSCORE due 0 1", "LPUSH queue job"),
        ("MULTI; ZREM due job; ZADD running 1 job; EXEC", "LPUSH queue job"),
        ("PSETEX arq:in-progress:1 60000 1", "ZADD arq:queue 1 job"),
        ("SETEX saq:shop:schedule 60 1", "RPUSH saq:shop:queued job"),
        ("PING", """RPUSH resque:failed '{"failed_at":"2026/01/01"}'"""),
        ("PING", "HSET resque:workers:heartbeat host:12:mail now"),
        ("SET resque:worker:host:12:mail:started now", "SADD any job"),
        ("PING", "HSET rq:worker:first state busy"),
        ("PING", "HSET rq:scheduler:first last_heartbeat now"),
        ("SET celery-task-meta-1 result", "ZADD celery-taskset-meta-2.j 1 result"),
        ("SET {shop}:mail:stalled-check 1", "SADD any job"),
        ("ZADD {shop}:mail:marker 0 0; XADD {shop}:mail:events * event progress", "SADD any job"),
        ("""LPUSH queue:a '{"jid":"1"}'; HSET host:12:0123456789ab busy 1""", "LPUSH queue job"),
        ("ZREMRANGEBYSCORE huey.schedule.shop 0 1; LPUSH queue job", "SADD any job"),
        ("ZADD {shop}:mail:marker 0 0", "RPUSH {shop}:mail:7:logs line"),
        ("PING", """ZADD retry 1 '{"retry_count":0,"jid":"1"}'"""),
    ],
)
def test_a_worker_is_recognized(cluster, wire, earlier, write):
    run(cluster.connect(JOBS), "ZADD due 1 job")
    run(wire, earlier)
    start_waiting(cluster, wire, write)

    cluster.recover()

    assert wire.read() == ONE


@pytest.mark.parametrize(
    "write",
    [
        """LPUSH celery '{"parent_id": "taken"}'""",
        """LPUSH celery '{"id": "taken", "retries": 1, "delivery_tag": "2"}'""",
    ],
)
def test_a_job_that_a_running_job_sends_on_another_connection_waits(cluster, wire, write):
    run(cluster.connect(JOBS), RECORD_TASK)
    start_waiting(cluster, wire, write)

    cluster.recover()

    assert wire.read() == ONE


@pytest.mark.parametrize(
    ("earlier", "write"),
    [
        ("PING", "SADD shop:jobs:stalled job"),
        ("PING", "RPUSH shop:logs line"),
        ("SADD resque:queues failed", """RPUSH resque:queue:failed '{"class":"Mail"}'"""),
        ("PING", """ZADD later 1 '{"failed_at":1.5,"retry_count":0,"jid":"1"}'"""),
        ("PING", """LPUSH celery '{"parent_id": "7"}'"""),
        ("PING", """LPUSH celery '{"retries": 1, "timelimit": null}'"""),
        ("PING", """LPUSH celery '{"id": "taken", "retries": 0, "delivery_tag": "2"}'"""),
        ("SADD _kombu.binding.celery queue", "LPUSH celery job"),
        ("BRPOP 1.reply.celery.pidbox 0.01", "LPUSH celery job"),
        ("RPOPLPUSH dramatiq-results:1 dramatiq-results:1", "LPUSH queue job"),
        (f"LPUSH dramatiq:mail 1; BLPOP {DIGEST} 0.01", "LPUSH queue job"),
        ("LREM queue 1 job", "LPUSH other job"),
        ("ZREM later job", "ZADD later 2 job"),
        ("ZREM later absent", "LPUSH queue job"),
        ("ZREMRANGEBYSCORE finished 0 1", "LPUSH queue job"),
        ("PING", """LPUSH celery '{"parent_id": null, "delivery_tag": "2"}'"""),
    ],
)
def test_a_producer_beside_a_worker_is_refused(cluster, wire, earlier, write):
    run(cluster.connect(JOBS), f"{RECORD_TASK}; ZADD later 1 job")
    run(wire, earlier)
    use_up_reserve(cluster)
    send(wire, write)
    wait_until(lambda: kinds(cluster), "the write is retried")

    assert "worker" not in kinds(cluster)
    assert wire.read().startswith(b"-OOM")


GENERIC_WRITES = [
    ("RPUSH app:user:7:logs line", "BullMQ", b"app:mail:marker"),
    ("XADD app:user:events * event progress", "BullMQ", b"app:mail:marker"),
    (f"RPUSH {DIGEST} line", "Dramatiq", b"shop:__heartbeats__"),
    ("""LPUSH mail '{"parent_id": "1", "delivery_tag": "2"}'""", "Celery", b"_kombu.binding.mail"),
    ("""LPUSH mail '{"retries": 1, "delivery_tag": "2"}'""", "Celery", b"_kombu.binding.mail"),
    ("HSET cart:12:0123456789ab item 1", "Sidekiq", b"queue:mail"),
    ("INCR stat:processed", "Sidekiq", b"queue:mail"),
    ("""RPUSH app:failed '{"failed_at": 1}'""", "Resque", b"app:workers:heartbeat"),
]


@pytest.mark.parametrize(("write", "library", "name"), GENERIC_WRITES)
def test_a_generic_pattern_applies_once_its_library_is_found(cluster, wire, write, library, name):
    def refuse_with(*keys):
        full = refusal("over_quota", "no", has_job_reserve=True, library_keys=keys)
        cluster.answer(is_write, full)
        cluster.forget_requests()
        send(wire, write)
        wait_until(lambda: len(kinds(cluster)) > 1 or has_reply(wire), "the write is retried")
        cluster.recover()
        return wire.read()

    run(cluster.connect(JOBS), "HSET bull:mail:meta version 1; LPOP rq:queue:mail")

    assert refuse_with(("unknown", b"redis/15/key")).startswith(b"-OOM")
    assert not refuse_with((library, b"redis/14/" + name)).startswith(b"-")


@pytest.mark.slow
def test_a_worker_that_repeats_its_waiting_write_on_a_new_connection_waits_again(cluster, wire):
    run(wire, "LPOP queue")
    start_waiting(cluster, wire, "LPUSH queue job")
    again = cluster.connect(JOBS)
    assert again.ask("LPUSH", "queue", "job").startswith(b"-OOM")

    wire.socket.shutdown(socket.SHUT_WR)
    assert wire.read().startswith(b"-UNAVAILABLE")
    cluster.forget_requests()
    start_waiting(cluster, again, "LPUSH queue job")
    cluster.recover()

    assert again.read() == ONE


@pytest.mark.slow
def test_a_scheduler_that_has_reconnected_may_requeue_its_remaining_jobs(cluster, wire):
    run(wire, "ZADD later 1 a 2 b 3 c")
    run(wire, "ZREM later a b c")
    start_waiting(cluster, wire, "LPUSH queue a")
    wire.socket.shutdown(socket.SHUT_WR)
    assert wire.read().startswith(b"-UNAVAILABLE")

    again = cluster.connect(JOBS)
    for job in "abc":
        cluster.forget_requests()
        start_waiting(cluster, again, f"LPUSH queue {job}")
        cluster.recover()
        assert again.read().startswith(b":")


def test_a_script_in_a_cache_database_is_not_taken_for_a_worker(cluster, wire):
    run(cluster.connect(0), f"{PUSH_SCRIPT} 1")
    use_up_reserve(cluster)
    send(wire, """LPUSH celery '{"parent_id": "unknown", "delivery_tag": "2"}'""")

    wait_until(lambda: kinds(cluster), "the write is retried")

    assert kinds(cluster)[0] == "new_job"


@pytest.mark.parametrize("sender", ['"id": "unknown", "retries": 1', '"parent_id": "unknown"'])
@pytest.mark.parametrize(("earlier", "kind"), [("PING", "new_job"), (RECORD_TASK, "delayed_job")])
def test_a_job_from_a_job_at_another_gateway_waits(cluster, wire, sender, earlier, kind):
    run(cluster.connect(JOBS), earlier)
    use_up_reserve(cluster)
    send(wire, f"""LPUSH celery '{{{sender}, "delivery_tag": "2"}}'""")
    wait_until(lambda: len(kinds(cluster)) > 1 or has_reply(wire), "the write is retried")

    cluster.recover()

    assert wire.read() == ONE
    assert set(kinds(cluster)) == {kind}


def test_a_worker_is_recognized_by_a_long_transaction(cluster, wire):
    queued = "MULTI; HSET rq:worker:first state busy; " + "RPUSH log line; " * 300
    refuse_lines(cluster)
    send(wire, queued + "EXEC")

    wait_until(lambda: kinds(cluster), "the write is retried")

    assert kinds(cluster)[0] == "worker"


@pytest.mark.slow
def test_a_move_into_a_schedule_leaves_the_reserve_to_the_scheduler_at_first(cluster, wire):
    use_up_reserve(cluster)
    send(wire, "ZADD huey.schedule.shop 1 task")

    wait_until(lambda: "worker" in kinds(cluster), "the move may use the whole reserve")

    assert kinds(cluster)[0] == "delayed_job"


def test_only_the_first_push_after_taking_a_due_job_waits(cluster, wire):
    run(wire, TAKE_DUE_JOB)
    start_waiting(cluster, wire, "LPUSH queue job")
    cluster.recover()
    assert wire.read() == ONE

    use_up_reserve(cluster)

    assert wire.ask("LPUSH", "queue", "new").startswith(b"-OOM")


@pytest.mark.slow
@pytest.mark.parametrize("push", ["RPUSH log line", f"{PUSH_SCRIPT} 1", "MULTI; RPUSH log x; EXEC"])
@pytest.mark.parametrize(
    "removal",
    [
        "ZREM later a b c absent",
        "ZREM later a; ZREM later b; ZREM later c",
        "ZREMRANGEBYSCORE later 0 3",
        """EVAL "return redis.call('ZREM', KEYS[1], 'a', 'b', 'c')" 1 later""",
    ],
)
def test_a_scheduler_is_a_worker_until_it_has_requeued_each_job(cluster, wire, removal, push):
    run(wire, "ZADD later 1 a 2 b 3 c 4 d")
    run(wire, removal)
    run(wire, push)
    for _ in range(2):
        refusals = kinds(cluster).count("worker")
        use_up_reserve(cluster)
        send(wire, "LPUSH queue job")
        wait_until(
            lambda before=refusals: kinds(cluster).count("worker") > before + 1 or has_reply(wire),
            "the push is retried",
        )
        cluster.recover()
        assert wire.read().startswith(b":")

    use_up_reserve(cluster)

    assert wire.ask("LPUSH", "queue", "new").startswith(b"-OOM")


@pytest.mark.parametrize("push", ["RPUSH log line", f"{PUSH_SCRIPT} 1"])
def test_a_job_that_was_requeued_before_the_memory_was_full_no_longer_counts(cluster, wire, push):
    run(wire, TAKE_DUE_JOB)
    run(wire, push)
    use_up_reserve(cluster)
    send(wire, "LPUSH queue new")

    wait_until(lambda: kinds(cluster), "the write is retried")

    assert kinds(cluster)[0] == "new_job"


def test_a_removal_without_effect_does_not_hide_an_earlier_removal(cluster, wire):
    run(wire, TAKE_DUE_JOB)
    run(wire, "ZREM later absent")

    start_waiting(cluster, wire, "LPUSH queue job")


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


@pytest.mark.slow
@pytest.mark.parametrize("form", INCREMENTS)
@pytest.mark.parametrize("fault", [lose_request, lose_majority, lose_reply_and_majority])
def test_a_waiting_write_is_applied_once_after_a_fault(cluster, wire, form, fault):
    run(wire, "LPOP queue")
    start_waiting(cluster, wire, INCREMENTS[form])

    fault(cluster)
    cluster.recover()

    assert cluster.advance_until_reply(wire) == ONE
    assert wire.ask("HINCRBY", "counts", "count", 0) == ONE
