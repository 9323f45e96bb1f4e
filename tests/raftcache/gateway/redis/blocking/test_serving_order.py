"""A blocked client gets its element before a later command can see or remove that element."""

import pytest

from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, has_reply, is_write, run, send
from tests.support.waiting import wait_until

GROUPS = "XGROUP CREATE s g 0 MKSTREAM; XGROUP CREATE t g 0 MKSTREAM"
ADD = "XADD s 1 f job"
CONSUMER = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"
READERS = ["XREAD BLOCK 0 STREAMS t s $ $", "XREADGROUP GROUP g c BLOCK 0 STREAMS t s > >"]
KEY_REMOVALS = ["DEL s", "UNLINK s", "RENAME s u", "MOVE s 1", "FLUSHDB", "FLUSHALL"]
KEY_REMOVALS += ["SET s text", "SETEX s 9 text", "MSET u 1 s 1", "EXPIRE s 0", "PEXPIREAT s 1"]
ENTRY_REMOVALS = ["XDEL s 1", "XTRIM s MAXLEN 0", "XADD s MAXLEN 1 2 f v", "XADD s MINID 2 2 f v"]
GROUP_CHANGES = ["XGROUP DESTROY s g", "XGROUP SETID s g $"]
GROUP_CHANGES += [f"XREADGROUP GROUP g new {option} STREAMS s >" for option in ("", "BLOCK 1")]


@pytest.fixture
def block(cluster, monkeypatch):
    """Return a function that blocks a client. No watch wakes it, so only a later command can."""
    queues = cluster.gateway._gateway._redis._state.waiters._queues
    monkeypatch.setattr(queues._watches, "_on_change", lambda _key: None)
    monkeypatch.setattr(queues._watches, "_on_removal", lambda _key: None)

    def blocked():
        queued = map(list, list(queues._by_key.values()))
        return {waiter for waiters in queued for waiter in waiters if waiter.is_blocked}

    def block(command, database=0):
        wire, before = cluster.connect(database), blocked()
        send(wire, command)
        wait_until(lambda: blocked() - before, "the client blocks")
        return wire

    return block


@pytest.mark.parametrize("later", KEY_REMOVALS)
def test_a_pop_is_served_first(cluster, block, later):
    worker = block("BLPOP s 0")

    run(cluster.wire, f"RPUSH s job; {later}")

    assert b"job" in worker.read()


@pytest.mark.parametrize("later", KEY_REMOVALS + ENTRY_REMOVALS + GROUP_CHANGES)
def test_all_readers_and_groups_are_served_first(cluster, block, later):
    run(cluster.wire, f"{GROUPS}; XGROUP CREATE s other 0")
    block("XREAD BLOCK 0 STREAMS s 9")
    clients = list(map(block, [*READERS, "XREADGROUP GROUP other c BLOCK 0 STREAMS s >"]))

    run(cluster.wire, f"{ADD}; {later}")

    assert [b"job" in client.read() for client in clients] == [True] * 3


@pytest.mark.parametrize("later", ["XPENDING s g", "XCLAIM s g b 0 1", "XAUTOCLAIM s g b 0 0"])
def test_a_later_command_sees_the_delivery(cluster, block, later):
    run(cluster.wire, GROUPS)
    block(CONSUMER)

    assert b"1-0" in run(cluster.wire, f"{ADD}; {later}")[-1]


def test_consumers_are_served_in_the_order_of_their_arrival(cluster, block):
    run(cluster.wire, GROUPS)
    *served, last = [block("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >") for _ in range(6)]

    run(cluster.wire, "XADD s 1-* f job; " * 5 + f"DEL s; {GROUPS}")

    assert [b"1-%d" % n in consumer.read() for n, consumer in enumerate(served)] == [True] * 5
    assert last.read().startswith(b"-UNBLOCKED")


@pytest.mark.parametrize("command", READERS)
def test_the_stream_that_was_written_first_is_served(cluster, block, command):
    run(cluster.wire, GROUPS)
    client = block(command)

    run(cluster.wire, f"{ADD}; XADD t 1 f later; DEL t")

    assert b"job" in client.read()


@pytest.mark.parametrize(
    "later",
    ["XADD s 2 f v", "XADD s MAXLEN 100 2 f v", "XADD s MINID ~ 1 2 f v", "EXPIRE s 9", "DEL t"],
)
def test_a_producer_does_not_wait(cluster, block, later):
    run(cluster.wire, GROUPS)
    consumer = block(CONSUMER)

    run(cluster.wire, f"{ADD}; {later}")

    assert not has_reply(consumer)


def test_a_worker_that_deletes_its_entry_does_not_wait(cluster, block, monkeypatch):
    monkeypatch.setattr("raftcache.gateway.redis.blocking.busy_keys.FRESH_SECONDS", 3_600)
    take = "XREADGROUP GROUP g worker COUNT 1 STREAMS s >"
    run(cluster.wire, f"{GROUPS}; {ADD}; {take}; XGROUP CREATE s other $")
    colleague = block(CONSUMER)
    other = block("XREADGROUP GROUP other c BLOCK 0 STREAMS s >")

    run(cluster.wire, "XADD s 2 f job; XDEL s 1; XAUTOCLAIM s g worker 1000 0")
    assert not has_reply(colleague)

    run(cluster.wire, "XDEL s 1 2")
    assert b"2-0" in other.read()


def test_a_deletion_does_not_wait_for_a_consumer_that_needs_its_memory(cluster, block):
    producer = cluster.connect(JOBS)
    run(producer, GROUPS)
    block(CONSUMER, JOBS)
    run(producer, ADD)
    full = refusal("over_quota", "no", has_job_reserve=True)
    cluster.answer(lambda request: is_write(request) and "b'g'" in repr(request), full)
    run(producer, "XPENDING s g")
    cluster.forget_requests()

    assert run(producer, "XDEL s 1") == [b":1\r\n"]
    assert "collection_read" not in repr(cluster.node.requests)


def test_a_new_consumer_blocks_at_once_if_earlier_consumers_want_all_entries(cluster, block):
    take = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >"
    run(cluster.wire, GROUPS)
    first = block(take)
    run(cluster.wire, ADD)
    cluster.delay(is_write)

    second = block(take)

    cluster.recover()
    assert b"1-0" in first.read()
    assert b"3-0" in run(cluster.wire, f"MULTI; XADD s 2 f v; XADD s 3 f v; EXEC; {take}")[-1]
    assert b"2-0" in second.read()
