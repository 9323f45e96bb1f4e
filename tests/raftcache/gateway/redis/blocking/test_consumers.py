"""Consumers that poll or block: what wakes them, and what they cost while they are idle."""

import pytest

from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, has_reply, is_write, operations_in, run, send
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

NULL = b"*-1\r\n"
UNBLOCKED = b"-UNBLOCKED the stream key no longer exists\r\n"
GROUPS = "XGROUP CREATE s g 0 MKSTREAM; XGROUP CREATE t g 0 MKSTREAM"


def block(cluster, options="STREAMS s >", group="g"):
    """Return a new connection whose consumer has found no entry, and waits."""
    queues = cluster.gateway._gateway._redis._state.waiters._queues

    def blocked():
        return sum(waiter.is_blocked for waiter in list(queues._by_key.get(b"redis/0/s", ())))

    wire, before = cluster.connect(), blocked()
    send(wire, f"XREADGROUP GROUP {group} c{before} BLOCK 0 {options}")
    wait_until(lambda: blocked() > before, "the consumer blocks")
    return wire


@pytest.mark.parametrize(
    "poll",
    [
        "XREADGROUP GROUP g new STREAMS s >",
        "XREADGROUP GROUP g c STREAMS s t > >",
        "XREADGROUP GROUP g c STREAMS s t 1 >",
        "XREADGROUP GROUP g c BLOCK 20 STREAMS s >",
        "XREADGROUP GROUP g c BLOCK 20 STREAMS s t > >",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s 1",
        "XAUTOCLAIM s g other 60000 0",
    ],
)
def test_an_idle_poll_writes_nothing(cluster, poll):
    run(cluster.wire, f"{GROUPS}; XADD s 1 f job; XREADGROUP GROUP g c STREAMS s >")
    cluster.forget_requests()

    [reply] = run(cluster.wire, poll)

    assert cluster.writes == []
    assert b"*1\r\n" + reply == run(cluster.wire, f"MULTI; {poll}; EXEC")[-1]


def test_a_group_with_a_backlog_needs_no_preview(cluster, monkeypatch):
    monkeypatch.setattr("raftcache.gateway.redis.blocking.busy_keys.FRESH_SECONDS", 3_600)
    take = "XREADGROUP GROUP g c COUNT 1 STREAMS s >"
    run(cluster.wire, f"{GROUPS}; XADD s 1 f a; XADD s 2 f b; {take}")
    cluster.forget_requests()

    assert b"2-0" in run(cluster.wire, take)[0]
    assert "collection_read" not in repr(cluster.node.requests)
    assert run(cluster.wire, take) == [NULL]
    assert len(cluster.writes) == 1


def test_an_entry_from_another_gateway_reaches_one_consumer_of_each_group(cluster):
    run(cluster.wire, f"{GROUPS}; XGROUP CREATE s other 0")
    first, *later = [block(cluster) for _ in range(10)]
    other = block(cluster, group="other")

    with RedisGateway([cluster.node.endpoint]) as second, second.wire() as producer:
        cluster.forget_requests()
        run(producer, "XADD s 1 f job")
        assert b"job" in first.read()
        assert b"job" in other.read()

    operations = [operation for write in cluster.writes for operation in operations_in(write)]
    assert sum("action" in operation for operation in operations) == 3
    assert not any(map(has_reply, later))


def test_one_write_with_many_entries_wakes_as_many_consumers(cluster):
    run(cluster.wire, GROUPS)
    consumers = [block(cluster, "COUNT 1 STREAMS t s > >") for _ in range(12)]

    run(cluster.wire, "MULTI; " + "XADD s 1-* f job; XADD t 1-* f job; " * 6 + "EXEC")

    assert len({consumer.read() for consumer in consumers}) == 12


def test_the_next_consumer_takes_over_when_the_first_leaves(cluster):
    run(cluster.wire, GROUPS)
    first, second = block(cluster), block(cluster)

    first.close()
    run(cluster.wire, "XADD s 1 f job")

    assert b"job" in second.read()


@pytest.mark.parametrize("streams", ["s >", "t s > >"])
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("DEL s", UNBLOCKED),
        ("SET s text", UNBLOCKED),
        ("MULTI; DEL s; RPUSH s a; EXEC", UNBLOCKED),
        ("RENAME s elsewhere", UNBLOCKED),
        ("FLUSHALL", UNBLOCKED),
        ("XGROUP DESTROY s g", b"-NOGROUP the consumer group this client was blocked on"),
        ("XADD u 1 f job; XGROUP CREATE u g 0; XADD u 2 f job; RENAME u s", b"job"),
    ],
)
def test_a_change_of_the_key_ends_the_wait_of_all_consumers(cluster, streams, change, expected):
    run(cluster.wire, GROUPS)
    consumers = [block(cluster, f"COUNT 1 STREAMS {streams}") for _ in range(2)]

    run(cluster.wire, change)

    assert [expected in consumer.read() for consumer in consumers] == [True, True]


@pytest.mark.parametrize("change", ["DEL s", "SET s text", "FLUSHDB; SELECT 1"])
def test_a_later_command_does_not_end_a_stream_before_its_consumer_blocks(cluster, change):
    run(cluster.wire, GROUPS)
    consumer = cluster.connect()
    cluster.delay(lambda request: "collection_read" in repr(request))
    send(consumer, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
    cluster.await_delayed()

    send(cluster.wire, change)
    cluster.settle()
    run(cluster.connect(), "SET unrelated 1")
    cluster.recover()

    assert consumer.read() == UNBLOCKED


@pytest.mark.parametrize("size", [1, 1_000_000])
def test_concurrent_consumers_own_exactly_the_entries_in_their_replies(cluster, size):
    run(cluster.wire, GROUPS)
    cluster.wire.ask_all([["XADD", "s", "1-*", "f", b"x" * size]] * 23)
    consumers = [cluster.connect() for _ in range(12)]

    def send_all():
        for number, consumer in enumerate(consumers):
            send(consumer, f"XREADGROUP GROUP g c{number} COUNT 2 STREAMS s >")

    cluster.advance(0, send_all)
    replies = [consumer.read() for consumer in consumers]

    assert sorted(reply.count(b"\n1-") for reply in replies) == [1] + [2] * 11
    for number, reply in enumerate(replies):
        assert run(cluster.wire, f"XREADGROUP GROUP g c{number} STREAMS s 0") == [reply]


@pytest.mark.slow
def test_the_flush_of_a_large_database_ends_the_wait(cluster):
    run(cluster.wire, GROUPS)
    cluster.wire.ask_all([["SET", number, 1] for number in range(10_001)])
    consumer = block(cluster)

    run(cluster.wire, "FLUSHDB")

    assert consumer.read() == UNBLOCKED


@pytest.mark.parametrize(
    "command",
    [
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c BLOCK 1 STREAMS s t > >",
        "XCLAIM s g c 0 1",
        "XAUTOCLAIM s g c 0 0",
        "XACK s g 1",
    ],
)
def test_a_consumer_is_a_worker_and_waits_for_memory(cluster, command):
    fill = "XADD s 1 f job; XREADGROUP GROUP g other STREAMS s >; XADD s 2 f job"
    run(cluster.connect(JOBS), f"{GROUPS}; {fill}")
    consumer = cluster.connect(JOBS)
    cluster.answer(is_write, refusal("over_quota", "no", has_job_reserve=True))

    send(consumer, command)
    wait_until(lambda: sum(write.get("job_write") == "worker" for write in cluster.writes) > 1)
    cluster.recover()

    assert consumer.read().endswith((b"job\r\n", b"job\r\n*0\r\n", b":1\r\n"))


@pytest.mark.processes
@pytest.mark.parametrize("streams", ["s >", "s t > >"])
def test_an_idle_poll_in_a_script_writes_nothing(cluster, streams):
    poll = f"EVAL 'return redis.call(unpack(ARGV))' 0 XREADGROUP GROUP g c STREAMS {streams}"
    assert b"job" in run(cluster.wire, f"{GROUPS}; XADD s 1 f job; {poll}")[-1]
    cluster.forget_requests()

    assert run(cluster.wire, poll) == [b"$-1\r\n"]
    assert "collection" not in repr(cluster.writes)


@pytest.mark.slow
def test_deliveries_stay_small_after_a_refusal_until_the_backlog_ends(cluster):
    def delivered():
        return run(cluster.wire, "XREADGROUP GROUP g c STREAMS s >")[0].count(b"job")

    backlog = [["XADD", "s", "*", "f", "job"]] * 1_200
    run(cluster.wire, GROUPS)
    cluster.wire.ask_all(backlog)
    cluster.answer(is_write, refusal("over_quota", "no"))
    assert delivered() == 0
    cluster.recover()

    assert [delivered(), delivered()] == [1_000, 200]
    cluster.wire.ask_all(backlog)
    assert delivered() == 1_200
