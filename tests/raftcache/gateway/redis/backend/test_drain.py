"""A stopping gateway hands out no more jobs, and lets workers record the jobs that they have."""

import asyncio

import pytest

from raftcache.gateway.redis.backend import drain
from raftcache.gateway.redis.blocking import unacknowledged
from raftcache.gateway.redis.commands.pops import POPS
from raftcache.gateway.redis.commands.table import COMMANDS
from tests.support.fake_node import refusal
from tests.support.redis_cluster import (
    COMMAND_SECONDS,
    JOBS,
    OK,
    has_reply,
    is_write,
    mentions,
    operations_in,
    read,
    run,
    send,
)
from tests.support.redis_gateway import command
from tests.support.waiting import BOUND_S, wait_until

LONG_SECONDS = 1_000
BLOCKING = [
    "BLPOP l 0",
    "BRPOP l 0",
    "BLMPOP 0 1 l LEFT",
    "BLMOVE l m LEFT LEFT 0",
    "BRPOPLPUSH l m 0",
    "BZPOPMIN z 0",
    "BZPOPMAX z 0",
    "BZMPOP 0 1 z MIN",
    "XREADGROUP GROUP g c BLOCK 0 STREAMS x >",
]
PLAIN = [
    "LPOP l",
    "RPOP l 5000",
    "LMPOP 1 l LEFT",
    "LMOVE l m LEFT LEFT",
    "RPOPLPUSH l m",
    "SPOP s",
    "ZPOPMIN z",
    "ZPOPMAX z",
    "ZMPOP 1 z MIN",
    "XREADGROUP GROUP g c STREAMS x >",
    "XCLAIM x g c 0 1-1",
    "XAUTOCLAIM x g c 0 0",
]
TRANSACTIONS = [f"MULTI; {text}; EXEC" for text in PLAIN + BLOCKING]
REMOVE_DUE = (
    "local due = redis.call('zrangebyscore', KEYS[1], 0, 5)"
    " redis.call('zremrangebyscore', KEYS[1], 0, 5)"
)
LARGE_SCRIPT = (
    """EVAL "for n = 1, 2500 do redis.call('get', 'a') end return redis.call('lpop', 'l')" 0"""
)
SCRIPTS = [
    *(f'EVAL "return redis.call(unpack(ARGV))" 0 {text}' for text in PLAIN),
    LARGE_SCRIPT,
    """MULTI; EVAL "return redis.call('lpop', 'l')" 0; EXEC""",
    f'EVAL "{REMOVE_DUE} return due" 1 schedule',
    f'EVAL "{REMOVE_DUE} return due[1]" 1 schedule',
]
ALL = BLOCKING + PLAIN + TRANSACTIONS + SCRIPTS
CREATE = "FLUSHDB; XGROUP CREATE x g 0 MKSTREAM"
FILL = "RPUSH l a; ZADD z 1 a; ZADD schedule 1 a; SADD s a; XADD x 2-1 f a"
CLAIMABLE = "XADD x 1-1 f a; XREADGROUP GROUP g other STREAMS x >"
INSPECT = "LLEN l; ZCARD z; ZCARD schedule; SCARD s; XPENDING x g - + 9 c"
UNTOUCHED = [b":1\r\n"] * 4 + [b"*0\r\n"]


@pytest.fixture(autouse=True)
def _only_the_test_lets_time_pass(monkeypatch):
    monkeypatch.setattr(drain, "DRAIN_SECONDS", LONG_SECONDS)
    monkeypatch.setattr(drain, "RECENT_SECONDS", LONG_SECONDS)
    monkeypatch.setattr(drain, "LAST_JOB_SECONDS", LONG_SECONDS)


@pytest.fixture
def jobs(cluster):
    wire = cluster.connect(JOBS)
    run(wire, CREATE)
    return wire


def state_of(cluster):
    return cluster.gateway._gateway._redis._state


def begin_drain(cluster):
    gateway = cluster.gateway
    draining = asyncio.run_coroutine_threadsafe(gateway._gateway.drain(), gateway._loop)
    cluster.settle()
    return draining


def start_workers(cluster, texts):
    """Send each text on a new connection, and read all replies but the last."""
    workers = [cluster.connect(JOBS) for _ in texts]
    for worker, text in zip(workers, texts, strict=True):
        *earlier, last = text.split("; ")
        for words in earlier:
            run(worker, words)
        send(worker, last)
    return workers


def await_withheld(cluster, count):
    clients = state_of(cluster).backend.drain.withheld_clients
    wait_until(lambda: len(clients) == count, "the commands are withheld")


@pytest.mark.parametrize("code", ["no_space", "over_quota"])
@pytest.mark.parametrize("is_poll", [True, False])
def test_of_the_writes_that_wait_for_space_only_an_idle_poll_is_refused(
    cluster, jobs, code, is_poll
):
    script = "redis.call('ZADD', 'dramatiq:__heartbeats__', 1, 'id')"
    script += "" if is_poll else " redis.call('RPUSH', 'dramatiq:default', 'retry')"
    run(jobs, "LPOP none")
    cluster.answer(is_write, refusal(code, "no", has_job_reserve=True))
    cluster.forget_requests()
    send(jobs, f'EVAL "{script}" 0')
    wait_until(lambda: len(cluster.writes) > 3, "the write is retried")
    assert not has_reply(jobs)

    draining = begin_drain(cluster)

    cluster.forget_requests()
    wait_until(lambda: has_reply(jobs) or len(cluster.writes) > 3, "it is refused or retried")
    assert has_reply(jobs) == is_poll
    assert not (is_poll and draining.done()), "the worker gets time to react"
    cluster.recover()
    assert jobs.read().startswith(b"-") == is_poll


def test_a_poll_that_has_waited_for_space_is_refused_if_it_finds_a_job(cluster, jobs):
    """Another worker has requeued that job, because its own poll was refused."""
    script = "redis.call('ZADD', 'dramatiq:__heartbeats__', 1, 'id') return redis.call('LPOP', 'l')"
    cluster.answer(is_write, refusal("no_space", "no"))
    cluster.forget_requests()
    send(jobs, f'EVAL "{script}" 0')
    wait_until(lambda: len(cluster.writes) > 3, "the write is retried")
    begin_drain(cluster)
    assert jobs.read().startswith(b"-ERR")
    cluster.recover()
    run(jobs, "RPUSH l a")

    send(jobs, f'EVAL "{script}" 0')

    assert jobs.read().startswith(b"-ERR")
    assert jobs.ask("LLEN", "l") == b":1\r\n"


@pytest.mark.completeness
def test_the_cases_cover_all_pops_of_the_command_table():
    rows = COMMANDS.values()

    assert {text.split()[0].lower() for text in BLOCKING + PLAIN} == POPS
    assert {row.name for row in rows if "pop" in row.name or (row.block and row.writes)} <= POPS


@pytest.mark.slow
def test_no_command_takes_a_job_and_none_gets_an_error(cluster, jobs):
    run(jobs, f"{CLAIMABLE}; {FILL}")
    begin_drain(cluster)

    workers = start_workers(cluster, ALL)

    await_withheld(cluster, len(workers))
    assert run(jobs, INSPECT) == UNTOUCHED
    assert not any(map(has_reply, workers))
    cluster.gateway.stop()
    assert all(worker.is_closed() for worker in workers)


def test_blocked_workers_get_no_new_job(cluster, jobs):
    workers = start_workers(cluster, BLOCKING)
    wait_until(lambda: len(state_of(cluster).waiters.roles) == len(workers))
    begin_drain(cluster).result(BOUND_S)

    run(jobs, FILL)

    await_withheld(cluster, len(workers))
    assert run(jobs, INSPECT) == UNTOUCHED


@pytest.mark.slow
def test_every_way_to_take_a_job_is_noticed(cluster, jobs):
    state = state_of(cluster).backend.drain
    for text in ALL:
        run(jobs, f"{CREATE}; {CLAIMABLE}; {FILL}")
        before = state._last_job_at
        run(jobs, text)
        cluster.settle()
        assert state._last_job_at > before, text


@pytest.mark.slow
def test_pops_that_find_nothing_do_not_delay_a_stop(cluster, jobs):
    for text in [*PLAIN, *TRANSACTIONS, *SCRIPTS, "BLPOP l 0.001"]:
        run(jobs, text)

    assert begin_drain(cluster).done()


def test_a_script_that_only_trims_a_sorted_set_is_served(cluster, jobs):
    run(jobs, FILL)
    begin_drain(cluster)

    assert run(jobs, f'EVAL "{REMOVE_DUE} return #due" 1 schedule') == [b":1\r\n"]


def test_an_old_job_does_not_delay_a_stop(cluster, jobs):
    run(jobs, "RPUSH l a; LPOP l")
    cluster.advance(LONG_SECONDS)

    assert begin_drain(cluster).done()


def test_a_worker_records_its_job_on_a_new_connection(cluster, jobs):
    run(jobs, "RPUSH l a; BLPOP l 0")
    assert cluster.gateway.ask("GET", "/readyz").status == 200

    draining = begin_drain(cluster)

    assert cluster.gateway.ask("GET", "/readyz").status == 503
    assert cluster.gateway.ask("GET", "/healthz").status == 200
    assert run(cluster.connect(JOBS), "MULTI; SET taken a; EXEC")[-1] == b"*1\r\n" + OK
    assert not draining.done()
    cluster.advance(LONG_SECONDS)
    draining.result(BOUND_S)


def test_a_record_that_has_arrived_during_a_pause_of_the_drain_is_executed(cluster, jobs):
    """The process wakes up after the end of the drain, and has not even accepted the connection."""
    large = bytes(500_000)
    run(jobs, "RPUSH l a; BLPOP l 0")
    draining = begin_drain(cluster)
    draining.add_done_callback(lambda _: cluster.gateway.begin_stop())

    def record():
        cluster.connect(None).send(command("SELECT", JOBS) + command("SET", "taken", large))

    cluster.begin_to_advance(LONG_SECONDS, record)
    draining.result(BOUND_S)
    cluster.gateway.stop()

    assert "taken" in cluster.names


@pytest.mark.parametrize("text", ["LPOP l", "BLPOP l 0", BLOCKING[-1], TRANSACTIONS[0], SCRIPTS[0]])
def test_a_pop_in_flight_is_answered_and_its_worker_gets_time(cluster, jobs, text):
    run(jobs, FILL)
    cluster.delay(is_write)
    [worker] = start_workers(cluster, [text])
    cluster.await_delayed()

    draining = begin_drain(cluster)
    cluster.recover()

    assert worker.read().endswith(b"$1\r\na\r\n")
    assert run(worker, "SET taken a") == [OK]
    assert not draining.done()


def test_an_outage_does_not_prolong_the_drain(cluster, jobs):
    with cluster.losing_majority_after_a_write():
        send(jobs, "LPOP l")
    draining = begin_drain(cluster)

    cluster.advance(LONG_SECONDS)

    draining.result(BOUND_S)
    cluster.gateway.stop()
    assert jobs.is_closed()


@pytest.mark.parametrize("prefix", ["", 'EVAL "return redis.call(unpack(ARGV))" 0 '])
def test_a_pipeline_is_executed_and_answered_up_to_its_first_pop(cluster, jobs, prefix):
    run(jobs, f"{prefix}RPUSH l a")
    begin_drain(cluster)

    send(jobs, "; ".join(prefix + text for text in ("SET a 1", "SET b 1", "LPOP l", "SET c 1")))

    assert read(jobs, 2) == [OK, OK]
    cluster.gateway.stop()
    assert jobs.is_closed()
    assert {"a", "b", "c", "l"}.intersection(cluster.names) == {"a", "b", "l"}


def start_pipeline_before_the_drain(cluster, jobs, pop):
    """Send two pops that can't share a commit, and begin the drain while the first is in flight."""
    run(jobs, "RPUSH first a; RPUSH l b")
    cluster.delay(is_write)
    count = send(jobs, f"LPOP first 5000; {pop}")
    cluster.await_delayed()
    begin_drain(cluster)
    return count


@pytest.mark.parametrize(
    "pop",
    [PLAIN[0], BLOCKING[0], TRANSACTIONS[0], SCRIPTS[0], LARGE_SCRIPT],
)
def test_a_pipeline_that_has_begun_is_finished(cluster, jobs, pop):
    """If the connection were closed halfway, the client would discard the first job."""
    count = start_pipeline_before_the_drain(cluster, jobs, pop)

    cluster.recover()

    assert read(jobs, count)[-1].endswith(b"$1\r\nb\r\n")
    send(jobs, "LPOP l")
    await_withheld(cluster, 1)


def test_a_client_cannot_extend_its_pipeline_during_the_drain(cluster, jobs):
    start_pipeline_before_the_drain(cluster, jobs, "PING")
    send(jobs, "LPOP l")

    cluster.recover()

    await_withheld(cluster, 1)
    assert "l" in cluster.names


def test_a_job_is_requeued_if_its_worker_would_have_no_time_to_record_it(
    cluster, jobs, monkeypatch
):
    monkeypatch.setattr(drain, "LAST_JOB_SECONDS", 0)
    run(jobs, FILL)
    cluster.delay(is_write)
    send(jobs, "BLPOP l 0")
    cluster.await_delayed()
    begin_drain(cluster)

    cluster.recover()
    cluster.gateway.stop()

    assert "l" in cluster.names
    assert jobs.is_closed()


def test_a_job_is_requeued_if_an_outage_and_a_stop_prevent_its_record(cluster, jobs, monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", LONG_SECONDS)
    run(jobs, "RPUSH l a; BLPOP l 0")
    cluster.lose_majority()
    send(jobs, "SET taken a")
    wait_until(lambda: any(map(mentions("taken"), cluster.writes)))
    cluster.pass_deadlines(2)

    cluster.gateway.begin_stop()
    assert jobs.is_closed()
    cluster.recover()
    cluster.gateway.stop()
    cluster.store.expire(*cluster.store.sessions)

    assert "l" in cluster.names


def test_a_job_is_requeued_although_the_outage_ends_during_the_stop(cluster, jobs, monkeypatch):
    """The outage ends while the gateway pauses after its failure to record the delivery."""
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", LONG_SECONDS)
    monkeypatch.setattr(unacknowledged, "RETRY_SECONDS", 2)
    cluster.refuse(records_a_delivery, "no_leader")
    run(jobs, "RPUSH l a; BLPOP l 0")
    cluster.await_answered(records_a_delivery)
    cluster.lose_majority()
    send(jobs, "SET taken a")
    cluster.pass_deadlines()

    cluster.gateway.begin_stop()
    assert jobs.is_closed()
    cluster.recover()
    cluster.gateway.stop()
    cluster.store.expire(*cluster.store.sessions)

    assert "taken" not in cluster.names
    assert "l" in cluster.names


@pytest.mark.parametrize("keep_seconds", [COMMAND_SECONDS / 4, LONG_SECONDS], ids=["timer", "stop"])
def test_no_acknowledgement_outlasts_the_record_of_its_job(
    cluster, jobs, monkeypatch, keep_seconds
):
    """The outage ends after the deadline of the record, and before that of a later write."""
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", keep_seconds)
    run(jobs, "RPUSH l a; BLPOP l 0")
    cluster.await_answered(records_a_delivery)
    cluster.lose_majority()
    send(jobs, "SET taken a")
    cluster.advance(COMMAND_SECONDS / 2)
    cluster.gateway.begin_stop()
    wait_until(lambda: state_of(cluster).backend.drain.is_active)
    cluster.begin_to_advance(COMMAND_SECONDS * 5 / 8)
    assert jobs.is_closed()

    cluster.recover()
    cluster.gateway.stop()
    cluster.store.expire(*cluster.store.sessions)

    assert "taken" not in cluster.names
    assert "l" in cluster.names


def records_a_delivery(request):
    return any(operation["op"] == "expire" for operation in operations_in(request))


def test_a_worker_that_waits_for_memory_gets_no_error(cluster, jobs):
    run(jobs, "LPOP l")
    cluster.answer(is_write, refusal("over_quota", "no", has_job_reserve=True))
    send(jobs, "SET result a")
    cluster.await_answered(mentions("result"))

    cluster.gateway.stop()

    assert jobs.is_closed()
