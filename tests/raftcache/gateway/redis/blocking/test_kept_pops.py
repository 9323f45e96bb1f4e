"""A pop is acknowledged only after the writes that may record its job, and requeued without them.

A write is made to wait by refusing it for lack of memory, or by an outage. Other writes then pass
it, as the acknowledgement could.
"""

import asyncio
import socket
import threading

import pytest

from raftcache.common.system.tcp_keepalive import reset_on_close
from raftcache.gateway.redis.backend.quorum import Quorum
from raftcache.gateway.redis.blocking import unacknowledged
from raftcache.gateway.redis.connections import receipts
from raftcache.operations import HELD_PREFIX
from tests.support.fake_node import refusal
from tests.support.lua import needs_lua
from tests.support.redis_backlog import (
    LARGE,
    count_waiting,
    fill_backlog,
    fill_memory,
    send_and_wait,
    server_of,
)
from tests.support.redis_cluster import JOBS, OK, has_reply, is_write, mentions, read, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

KEEP_SECONDS = 10
"""Less than the time limit of a command, so that no request times out with a kept pop."""
SCRIPT = """EVAL "redis.call('HSET', KEYS[1], 'job', 1)" 1 taken"""
RECORDS = [
    pytest.param("SET taken 1", id="command"),
    pytest.param("MULTI; ZADD unacked_index 1 tag; HSET taken tag 1; EXEC", id="transaction"),
    pytest.param("RPUSH taken" + " 1" * 2_000, id="long command"),
    pytest.param(
        "MULTI; " + "RPUSH taken 1; " * 10_100 + "EXEC", id="large", marks=pytest.mark.slow
    ),
    pytest.param("GET other; SET taken 1; GET other", id="pipeline"),
    pytest.param(SCRIPT, id="script", marks=needs_lua),
]
OF_PRODUCERS = [
    "LPUSH sent job",
    "RPUSH sent job",
    "ZADD sent 1 job",
    "XADD sent * job 1",
    "MULTI; SADD queues sent; HSET job:1 data 1; LPUSH sent job; EXEC",
    "; ".join(["LPUSH sent job"] * 3_000),
    "SADD _kombu.binding.celery queue",
    "SET unique-job 1 NX EX 60",
    "WATCH job:1; MULTI; LPUSH sent job; EXEC",
    pytest.param("""EVAL "redis.call('LPUSH', KEYS[1], 'job')" 1 sent""", marks=needs_lua),
]


@pytest.fixture(autouse=True)
def _only_the_test_releases_pops(monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", 10_000)


@pytest.fixture
def recorder(cluster):
    """Return a second connection of a worker."""
    wire = cluster.connect(JOBS)
    run(wire, "LPOP none")
    return wire


def take_job(cluster, queue="jobs"):
    wire = cluster.connect(JOBS)
    assert run(wire, f"RPUSH {queue} 1; BLPOP {queue} 0")[-1] == command(queue, 1)
    return wire


def count_kept(cluster):
    return sum(key.startswith(HELD_PREFIX) for key in cluster.store.values)


def count_kept_after_checks(cluster):
    """Let the gateway check its released pops, and send any acknowledgement."""
    for _ in range(3):
        cluster.advance(0.1)
    return count_kept(cluster)


def start_waiting(cluster, wire, text="SET taken 1"):
    """Send a worker's write that waits for memory; return the number of its commands."""

    def is_record(request):
        return is_write(request) and mentions("taken")(request)

    cluster.forget_requests()
    cluster.answer(is_record, refusal("over_quota", "no", has_job_reserve=True))
    count = send(wire, text)
    cluster.await_answered(is_record)
    return count


def begin_outage(cluster):
    """Lose the majority, and let the gateway notice that. New job commands are not sent then."""
    cluster.lose_majority()
    send(cluster.connect(JOBS), "GET any")
    cluster.pass_deadlines(2)


def give_up(cluster, wire, *, resets=False):
    cluster.settle()
    if resets:
        reset_on_close(wire.socket)
    wire.close()
    cluster.advance(1)


def await_outcome(cluster):
    """Wait until no pop is kept, and return whether the job was requeued."""
    wait_until(lambda: not count_kept(cluster), "the pop is acknowledged or requeued")
    return "jobs" in cluster.names


@pytest.mark.parametrize("record", RECORDS)
@pytest.mark.parametrize("release", ["timer", "close", "reset", "quit"])
def test_a_pop_is_acknowledged_after_its_record(cluster, recorder, monkeypatch, record, release):
    if release == "timer":
        monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", KEEP_SECONDS)
    worker = take_job(cluster)
    count = start_waiting(cluster, recorder, record)
    if release == "timer":
        cluster.advance(KEEP_SECONDS)
    elif release == "quit":
        assert worker.ask("QUIT") == OK
    else:
        give_up(cluster, worker, resets=release == "reset")
    assert count_kept_after_checks(cluster) == 1

    cluster.recover()

    assert not read(recorder, count)[-1].startswith(b"-")
    assert not await_outcome(cluster)


@pytest.mark.parametrize("record", RECORDS)
@pytest.mark.parametrize("end", ["close", "reset", "stop"])
@pytest.mark.parametrize("is_released", [False, True])
def test_a_job_is_requeued_if_its_record_is_dropped(cluster, recorder, record, end, is_released):
    worker = take_job(cluster)
    start_waiting(cluster, recorder, record)
    if is_released:
        give_up(cluster, worker)

    if end == "stop":
        cluster.gateway.stop()
    else:
        give_up(cluster, recorder, resets=end == "reset")

    assert await_outcome(cluster)
    assert "taken" not in cluster.names


def test_a_job_is_requeued_if_its_record_times_out_without_an_outage(cluster, recorder):
    take_job(cluster)
    cluster.delay(mentions("taken"))
    send(recorder, "SET taken 1")

    assert cluster.advance_until_reply(recorder).startswith(b"-UNCERTAIN")
    cluster.recover()

    assert await_outcome(cluster)


def test_the_next_pop_acknowledges_a_pop_that_waits_for_a_write(cluster, recorder, monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", KEEP_SECONDS)
    worker = take_job(cluster)
    start_waiting(cluster, recorder)
    cluster.advance(KEEP_SECONDS)

    send(worker, "BLPOP jobs 0")

    assert not await_outcome(cluster)


def test_a_write_from_before_the_delivery_neither_delays_nor_requeues(cluster, recorder):
    start_waiting(cluster, recorder)
    take_job(cluster).close()
    assert not await_outcome(cluster)
    worker = take_job(cluster)

    give_up(cluster, recorder)
    worker.close()

    assert not await_outcome(cluster)


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_write_from_after_the_release_neither_delays_nor_requeues(cluster, recorder, is_dropped):
    later = cluster.connect(JOBS)
    run(later, "LPOP none")
    worker = take_job(cluster)
    start_waiting(cluster, recorder, "SET taken early")
    give_up(cluster, worker)
    start_waiting(cluster, later, "SET taken late")
    if is_dropped:
        give_up(cluster, later)

    full = refusal("over_quota", "no", has_job_reserve=True)
    cluster.answer(lambda request: "b'late'" in repr(request), full)

    assert not await_outcome(cluster)


@pytest.mark.parametrize("resets", [False, True])
def test_a_record_behind_an_older_write_counts(cluster, recorder, resets):
    start_waiting(cluster, recorder)
    worker = take_job(cluster)
    send(recorder, "HSET records job 1")
    cluster.settle()
    give_up(cluster, worker)
    assert count_kept_after_checks(cluster) == 1

    give_up(cluster, recorder, resets=resets)

    assert await_outcome(cluster)


@pytest.mark.parametrize("is_transaction", [False, True])
@pytest.mark.parametrize("end", ["answer", "close", "stop"])
def test_a_record_counts_while_it_waits_for_a_turn(
    cluster, recorder, monkeypatch, end, is_transaction
):
    fill_memory(cluster, monkeypatch)
    worker, record = take_job(cluster), command("SET", "taken", LARGE)
    transaction = command("MULTI") + record + command("EXEC")
    send_and_wait(cluster, recorder, transaction if is_transaction else record)
    give_up(cluster, worker)
    assert count_kept_after_checks(cluster) == 1

    if end == "close":
        give_up(cluster, recorder)
    elif end == "stop":
        cluster.gateway.begin_stop()
        wait_until(lambda: not count_waiting(cluster), "the gateway closes its connections")
    cluster.recover()

    is_requeued = await_outcome(cluster)
    assert is_requeued == (end == "stop") or end == "close"
    assert is_requeued or "taken" in cluster.names


@pytest.mark.parametrize("missing_bytes", [0, 1, len(command("EXEC")) + 1, 1_000])
@pytest.mark.parametrize(("index", "is_record"), [("unacked_index", True), ("sent", False)])
def test_the_queued_commands_show_whether_an_abandoned_transaction_was_a_record(
    cluster, monkeypatch, index, is_record, missing_bytes
):
    """The transaction is the first write of its connection."""
    fill_memory(cluster, monkeypatch)
    worker = take_job(cluster)
    commands = [("MULTI",), ("ZADD", index, 1, "tag"), ("HSET", "taken", "tag", LARGE)]
    data = b"".join(command(*each) for each in [*commands, ("EXEC",)])
    wire = send_and_wait(cluster, cluster.connect(JOBS), data[: len(data) - missing_bytes])
    give_up(cluster, worker)

    give_up(cluster, wire, resets=True)
    cluster.recover()

    is_requeued = await_outcome(cluster)
    assert ("taken" in cluster.names) == (missing_bytes == 0)
    assert is_requeued == (is_record and missing_bytes > 0)


def test_a_record_counts_behind_input_that_was_left_unread_before_the_delivery(
    cluster, recorder, monkeypatch
):
    fill_memory(cluster, monkeypatch)
    send_and_wait(cluster, recorder, command("SET", "result", LARGE))
    worker = take_job(cluster)
    send(recorder, "SET taken 1")
    give_up(cluster, worker)
    assert count_kept_after_checks(cluster) == 1

    cluster.answer(mentions("taken"), refusal("over_quota", "no", has_job_reserve=True))
    cluster.node.deliver_late()
    cluster.await_answered(mentions("taken"))

    assert count_kept_after_checks(cluster) == 1


def test_unread_input_of_a_cache_database_holds_back_no_pop(cluster, monkeypatch):
    fill_backlog(cluster, monkeypatch)
    worker = take_job(cluster)
    send_and_wait(cluster, cluster.connect(), command("SET", "other", LARGE))

    worker.close()

    kept_pops = server_of(cluster)._state.waiters.kept_pops
    wait_until(lambda: not kept_pops._pops, "the acknowledgement is queued behind the backlog")
    cluster.recover()
    assert not await_outcome(cluster)


def test_a_client_that_always_sends_ahead_holds_back_no_pop(cluster, recorder):
    """Its input always ends within a command, so its connection is never idle."""
    ahead, write = cluster.connect(JOBS), command("SET", "ahead", "first")
    run(ahead, "LPOP none")
    worker = take_job(cluster)
    ahead.send(write[:5])
    start_waiting(cluster, recorder)
    give_up(cluster, worker)
    for _ in range(50):
        ahead.send(write[5:] + write[:5])
        assert ahead.read() == OK
    full = refusal("over_quota", "no", has_job_reserve=True)
    cluster.answer(lambda request: "b'later'" in repr(request) or mentions("taken")(request), full)
    ahead.send(write[5:].replace(b"first", b"later"))
    cluster.settle()

    cluster.answer(lambda request: "b'later'" in repr(request), full)

    assert not await_outcome(cluster)
    assert not has_reply(ahead)


def test_a_record_counts_if_the_gateway_has_stalled_before_reading_it(
    cluster, recorder, monkeypatch
):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", KEEP_SECONDS)
    take_job(cluster)
    cluster.answer(mentions("taken"), refusal("over_quota", "no", has_job_reserve=True))
    loop = cluster.gateway._loop
    poll = loop._selector.select

    def stall(_timeout):
        """A poll whose timeout passes while the process is stopped reports no event."""
        loop._selector.select = poll
        cluster._skip(KEEP_SECONDS, lambda: send(recorder, "SET taken 1"))
        return []

    cluster.settle()
    loop.call_soon_threadsafe(setattr, loop._selector, "select", stall)
    cluster.await_answered(mentions("taken"))

    assert count_kept_after_checks(cluster) == 1


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_record_counts_before_the_gateway_knows_of_the_delivery(
    cluster, recorder, monkeypatch, is_dropped
):
    with monkeypatch.context() as patches:
        patches.setattr(receipts, "unsent_bytes", lambda _transport: 1)
        worker = take_job(cluster)
        start_waiting(cluster, recorder)
        if is_dropped:
            give_up(cluster, recorder)
    assert worker.ask("ECHO", "a") == b"$1\r\na\r\n"

    give_up(cluster, worker)

    assert await_outcome(cluster) if is_dropped else count_kept_after_checks(cluster) == 1


@pytest.mark.parametrize(
    "text",
    [
        "BLPOP none 0",
        "BLMOVE none other LEFT LEFT 0; SET behind 1",
        "XREAD BLOCK 0 STREAMS none $; SET behind 1",
        "SUBSCRIBE news",
        "MULTI; SET queued 1",
    ],
)
@pytest.mark.parametrize("stops", [False, True])
def test_a_client_that_waits_for_others_neither_delays_nor_requeues(cluster, recorder, text, stops):
    worker = take_job(cluster)
    send(recorder, text)
    cluster.settle()

    (cluster.gateway.stop if stops else worker.close)()

    assert not await_outcome(cluster)


@pytest.mark.parametrize("stops", [False, True])
def test_a_client_that_reads_no_replies_neither_delays_nor_requeues(cluster, recorder, stops):
    assert recorder.ask("SET", "large", "." * 900_000) == OK
    worker = take_job(cluster)
    send(recorder, "GET large; " * 100 + "SET behind 1")
    cluster.settle()

    (cluster.gateway.stop if stops else worker.close)()

    assert not await_outcome(cluster)
    assert "behind" not in cluster.names


def test_a_record_counts_again_once_its_client_has_read_the_earlier_replies(cluster, recorder):
    assert recorder.ask("SET", "large", "." * 900_000) == OK
    worker = take_job(cluster)
    cluster.answer(mentions("taken"), refusal("over_quota", "no", has_job_reserve=True))
    send(recorder, "GET large; " * 60 + "SET taken 1")
    give_up(cluster, take_job(cluster, "other"))  # The gateway checks its connections.
    read(recorder, 60)
    cluster.await_answered(mentions("taken"))

    give_up(cluster, worker)
    cluster.gateway.stop()

    assert await_outcome(cluster)


def test_a_subscription_that_a_stop_interrupts_requeues_nothing(cluster, recorder):
    take_job(cluster)
    cluster.delay(lambda request: not is_write(request) and request["op"] != "ping")
    send(recorder, "SUBSCRIBE news")
    cluster.settle()

    cluster.gateway.begin_stop()
    assert recorder.is_closed()
    cluster.recover()
    cluster.gateway.stop()

    assert not await_outcome(cluster)


def test_a_stop_waits_for_its_acknowledgements_unless_a_probe_has_failed(cluster, monkeypatch):
    take_job(cluster)
    is_probed = threading.Event()
    monkeypatch.setattr(Quorum, "is_recovering", property(lambda _: not is_probed.is_set()))
    await_resolved = unacknowledged.UnacknowledgedPops.await_resolved

    def probe_meanwhile(pops):
        asyncio.get_running_loop().call_later(0.05, is_probed.set)
        return await_resolved(pops)

    monkeypatch.setattr(unacknowledged.UnacknowledgedPops, "await_resolved", probe_meanwhile)

    cluster.gateway.stop()

    assert not await_outcome(cluster)


def test_an_incomplete_command_neither_delays_nor_requeues(cluster, recorder):
    take_job(cluster)
    recorder.send(command("SET", "incomplete", 1)[:-3])
    cluster.settle()

    cluster.gateway.stop()

    assert not await_outcome(cluster)


def test_a_write_to_a_cache_database_does_not_delay(cluster):
    worker = take_job(cluster)
    cluster.delay(mentions("cached"))
    send(cluster.wire, "GETSET cached 1")  # It has a request of its own.
    cluster.await_delayed()

    worker.close()

    assert not await_outcome(cluster)
    assert not has_reply(cluster.wire)


@pytest.mark.parametrize("text", OF_PRODUCERS, ids=lambda text: text[:24])
@pytest.mark.parametrize("resets", [False, True])
def test_a_producer_that_times_out_repeats_no_job(cluster, text, resets):
    worker, producer = take_job(cluster), cluster.connect(JOBS)
    begin_outage(cluster)
    send(producer, text)

    give_up(cluster, producer, resets=resets)
    worker.close()
    cluster.recover()

    assert not await_outcome(cluster)
    assert "sent" not in cluster.names


@pytest.mark.parametrize(
    ("text", "is_requeued"),
    [
        ("GET result", False),
        ("MULTI; LLEN jobs; EXEC", False),
        ("PING", False),
        ("LPOP other", False),
        ("PUBLISH events 1", False),
        ("HSET taken job 1", True),
        ("ZADD taken 1 job", True),
    ],
)
def test_only_a_write_of_a_worker_that_times_out_repeats_a_job(
    cluster, recorder, text, is_requeued
):
    worker = take_job(cluster)
    begin_outage(cluster)
    send(recorder, text)

    give_up(cluster, recorder)
    worker.close()
    cluster.recover()

    assert await_outcome(cluster) == is_requeued


def test_a_producer_that_has_cancelled_a_delayed_job_repeats_no_job(cluster):
    worker, producer = take_job(cluster), cluster.connect(JOBS)
    run(producer, "ZADD later 1 job")
    run(producer, "ZREM later job")
    begin_outage(cluster)
    send(producer, "LPUSH sent job")

    give_up(cluster, producer)
    worker.close()
    cluster.recover()

    assert not await_outcome(cluster)


def test_the_first_record_of_a_connection_shows_that_it_is_a_workers(cluster):
    take_job(cluster)
    new = cluster.connect(JOBS)
    begin_outage(cluster)
    send(new, "MULTI; ZADD unacked_index 1 tag; HSET unacked tag 1; EXEC")

    give_up(cluster, new)
    cluster.recover()

    assert await_outcome(cluster)


@pytest.mark.parametrize(
    ("is_worker", "text"),
    [
        (False, "HSET taken job 1"),
        (False, "RPUSH taken 1"),
        (True, "HMGET revoked a"),
        (True, "PING"),
        (False, "PING"),
    ],
)
def test_a_stop_requeues_a_job_whose_worker_may_wait_for_a_reply(cluster, is_worker, text):
    """The outage ends before the gateway exits, so it could acknowledge the pop."""
    worker = take_job(cluster)
    wire = worker if is_worker else cluster.connect(JOBS)
    begin_outage(cluster)
    send(wire, text)
    cluster.settle()

    cluster.gateway.begin_stop()
    assert wire.is_closed()
    cluster.recover()
    cluster.gateway.stop()
    cluster.store.expire(*cluster.store.sessions)

    assert "jobs" in cluster.names


def test_a_stop_requeues_a_job_whose_worker_has_lost_its_connection_during_a_read(cluster):
    """The read succeeds afterwards, but its reply reaches nobody."""
    worker = take_job(cluster)
    cluster.delay(mentions("revoked"))
    send(worker, "HMGET revoked a")
    cluster.await_delayed()
    server = server_of(cluster)
    cluster.gateway.begin_stop()
    wait_until(lambda: cluster.advance(1) or server.unacknowledged.kept.is_stopping)

    reset_on_close(worker.socket)
    worker.close()
    wait_until(lambda: not server._connections, "the gateway has noticed the reset")
    cluster.recover()
    cluster.gateway.stop()

    assert "jobs" in cluster.names


def test_a_pop_waits_for_a_read(cluster):
    worker = take_job(cluster)
    cluster.delay(mentions("revoked"))
    send(cluster.connect(JOBS), "HMGET revoked a")
    cluster.await_delayed()

    give_up(cluster, worker)

    assert count_kept_after_checks(cluster) == 1


def test_each_pop_is_released_at_its_own_time(cluster, monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", 1_000)
    first = take_job(cluster)
    for _ in range(2):
        cluster.advance(300)
        take_job(cluster)
    send(first, "BLPOP none 0")  # The pop for which the timer was set is gone.

    for seconds, count in ((600, 2), (200, 1), (300, 0)):
        cluster.advance(seconds)
        wait_until(lambda count=count: count_kept(cluster) <= count)
        assert count_kept_after_checks(cluster) == count


def test_a_job_is_requeued_if_client_kill_drops_its_record(cluster, recorder):
    number = int(recorder.ask("CLIENT", "ID")[1:])
    take_job(cluster)
    cluster.delay(mentions("slow"))
    send(recorder, "GET slow")
    cluster.await_delayed()
    send(recorder, "HSET taken job 1")
    cluster.settle()

    assert cluster.wire.ask("CLIENT", "KILL", "ID", number) == b":1\r\n"
    cluster.recover()

    assert await_outcome(cluster)


def test_a_client_that_closes_right_after_its_write_repeats_no_job(cluster, recorder):
    worker = take_job(cluster)
    cluster.delay(mentions("taken"))
    send(recorder, "SET taken 1; SET second 1")
    cluster.await_delayed()
    give_up(cluster, recorder, resets=True)
    worker.socket.shutdown(socket.SHUT_WR)

    cluster.recover()

    assert not await_outcome(cluster)
    assert "taken" in cluster.names


def test_an_acknowledgement_needs_no_read(cluster, monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", KEEP_SECONDS)
    take_job(cluster)
    cluster.delay(lambda request: request["op"] == "range")

    cluster.advance(KEEP_SECONDS)

    assert not await_outcome(cluster)
