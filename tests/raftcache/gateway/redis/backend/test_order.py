"""The order of the writes of different connections, and of the commands behind a failure."""

import math
from socket import SHUT_WR

import pytest

from raftcache.gateway.redis.backend import batches, command_queue
from raftcache.gateway.redis.connections import connection
from raftcache.gateway.redis.limits import SMALL_INPUT_BYTES
from tests.support.lua import needs_lua
from tests.support.redis_backlog import LARGE, count_running, queue_writes
from tests.support.redis_cluster import JOBS, OK, is_write, mentions, names_in, read, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

FAILURES = (b"-UNAVAILABLE", b"-UNCERTAIN")
PAGE = bytes(command_queue.BYTES_MAX // 2 + 1)
"""Two of them do not fit into one batch."""
REMOVALS = [
    pytest.param("DEL k", id="small write"),
    pytest.param("DEL k " + "x" * SMALL_INPUT_BYTES, id="long write"),
    pytest.param("GETDEL k", id="separate request"),
    pytest.param("RENAME k other", id="two keys"),
    pytest.param("DEL k " + " ".join(map(str, range(300))), id="many keys"),
    pytest.param("DEL k " + " ".join(map(str, range(12_000))), id="chunks", marks=pytest.mark.slow),
    pytest.param("MULTI; GET other; DEL k; EXEC", id="transaction"),
    pytest.param("MULTI; " + "DEL k; " * 200 + "EXEC", id="long transaction"),
    pytest.param("FLUSHDB", id="flush"),
    pytest.param(
        """EVAL "redis.call('SET', KEYS[1], 1) return redis.call('DEL', KEYS[1])" 1 k""",
        id="script",
        marks=needs_lua,
    ),
]


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("removal", REMOVALS)
@pytest.mark.parametrize("has_closed", [False, True])
def test_no_write_passes_a_queued_write_of_its_key(cluster, database, removal, has_closed):
    later = cluster.connect(database)
    wires = queue_writes(cluster, database, [("first", PAGE), ("second", PAGE), ("k", PAGE)])
    if has_closed:
        wires[-1].socket.shutdown(SHUT_WR)
    count = send(later, removal)
    wait_until(lambda: count_running(cluster) > len(wires), "the removal has begun")
    cluster.settle()

    cluster.recover()

    assert [wire.read() for wire in wires] == [OK] * len(wires)
    assert not read(later, count)[-1].startswith(b"-")
    assert "k" not in cluster.names


@pytest.mark.parametrize("database", [0, JOBS])
def test_no_write_passes_a_request_that_is_lost(cluster, database):
    later = cluster.connect(database)
    cluster.delay(lambda request: "b'old'" in repr(request))
    earlier = cluster.connect(database)
    send(earlier, "SET k old")
    cluster.await_delayed()
    send(later, "DEL k")
    wait_until(lambda: count_running(cluster) == 2, "the removal waits")
    cluster.advance(1)

    cluster.recover()

    assert earlier.read() == OK
    assert not later.read().startswith(b"-")
    assert "k" not in cluster.names


def test_no_write_passes_the_separate_request_of_a_client_that_has_left(cluster):
    wires = queue_writes(cluster, 0, [("first", PAGE), ("second", PAGE), ("k", LARGE)])
    for text in ("GETDEL k", "GETDEL k", "SET k new"):
        wires.append(cluster.connect())
        send(wires[-1], text)
        wait_until(lambda: count_running(cluster) == len(wires), "the write is queued")
    wires[4].socket.shutdown(SHUT_WR)
    cluster.settle()

    cluster.recover()

    assert [len(wire.read()) > len(LARGE) for wire in wires[3:]] == [True, False, False]
    assert cluster.wire.ask("GET", "k") == b"$3\r\nnew\r\n"


@pytest.mark.parametrize("database", [0, JOBS])
def test_small_writes_of_other_keys_go_before_a_backlog(cluster, database):
    writes = [("first", PAGE), ("second", PAGE), ("third", PAGE), ("third", 1), ("small", 1)]
    wires = queue_writes(cluster, database, writes)
    cluster.forget_requests()

    cluster.recover()

    assert [wire.read() for wire in wires] == [OK] * len(wires)
    names = [name for write in cluster.writes for name in names_in(write) if name != "first"]
    assert list(dict.fromkeys(names)) == ["small", "second", "third"]
    assert wires[0].ask("GET", "third") == b"$1\r\n1\r\n"


def test_separate_requests_do_not_split_the_batches_of_a_busy_key(cluster):
    wires = queue_commands(cluster, ["SET k 1", *["GETDEL k", "SET k 1"] * 10])
    cluster.forget_requests()

    cluster.recover()

    assert not any(wire.read().startswith(b"-") for wire in wires)
    assert max(names_in(write).count("k") for write in cluster.writes) == 11


def test_a_separate_request_for_other_keys_does_not_wait(cluster):
    queue_writes(cluster, 0, [("first", PAGE), ("second", PAGE)])

    assert cluster.wire.ask("GETDEL", "other") == b"$-1\r\n"


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize(
    "copy",
    [
        "COPY source copy",
        "MULTI; COPY source copy; EXEC",
        pytest.param("""EVAL "redis.call('SET', KEYS[1], 1)" 1 copy""", marks=needs_lua),
    ],
)
@pytest.mark.parametrize("between", ["", "PING; ", "INFO; SELECT 1; SELECT {}; "])
def test_nothing_runs_behind_a_write_that_may_have_failed(cluster, database, copy, between):
    """The cluster answers all other requests, so there is no outage."""
    wire = cluster.connect(database)
    run(wire, "SET source 1")
    cluster.refuse(lambda request: is_write(request) and "/copy'" in repr(request), "x", "unknown")
    count = send(wire, copy)
    cluster.await_answered(is_write)
    first = read(wire, count)[-1]
    assert first.startswith(FAILURES)

    replies = run(wire, f"{copy}; ECHO 1; CLIENT ID; {between.format(database)}DEL source")

    assert replies[-1].startswith(b"-UNAVAILABLE")
    assert "source" in cluster.names
    assert wire.ask("DEL", "source") == b":1\r\n"


def test_a_pipeline_goes_on_behind_a_subscription_after_a_half_close(cluster):
    async def send_and_close():  # Meanwhile, the gateway reads nothing.
        send(wire, "SUBSCRIBE news; UNSUBSCRIBE; INCR a")
        wire.socket.shutdown(SHUT_WR)

    wire = cluster.connect()
    cluster.gateway.run(send_and_close())

    assert [reply[-4:] for reply in read(wire, 3)] == [b":1\r\n", b":0\r\n", b":1\r\n"]
    assert wire.is_closed()
    assert cluster.wire.ask("PUBSUB", "CHANNELS") == b"*0\r\n"


def queue_commands(cluster, texts):
    """Queue each command on its own connection, behind a write that is in flight."""
    wires = queue_writes(cluster, 0, [("first", 1)])
    for text in texts:
        wires.append(cluster.connect())
        send(wires[-1], text)
        wait_until(lambda: count_running(cluster) == len(wires), "the write is queued")
        cluster.settle()
    return wires[1:]


def test_a_separate_request_stays_behind_a_write_that_a_full_batch_leaves_out(cluster, monkeypatch):
    monkeypatch.setattr(batches, "MEMBERS_MAX", 3)
    wires = queue_commands(cluster, ["SADD a 1 2 3", "SADD b 1 2 3", "SET k old", "GETDEL k"])

    cluster.recover()

    assert wires[-1].read() == b"$3\r\nold\r\n"


def test_no_write_passes_the_separate_request_of_a_client_that_left_at_once(cluster, monkeypatch):
    monkeypatch.setattr(connection, "HALF_CLOSE_SECONDS", math.inf)
    wires = queue_commands(cluster, ["SET k old", "GETDEL k", "SET k new"])
    wires[1].socket.shutdown(SHUT_WR)
    cluster.settle()

    cluster.recover()

    assert [wire.read() for wire in wires] == [OK, b"$3\r\nold\r\n", OK]


def test_separate_requests_of_clients_that_have_left_hold_up_no_other_key(cluster):
    wires = queue_commands(cluster, ["SET k 1", *["GETDEL k"] * 5, "SET other 1"])
    for wire in wires[1:-1]:
        wire.socket.shutdown(SHUT_WR)
    cluster.settle()

    cluster.recover()

    assert wires[-1].read() == OK
    assert ["k", "other"] in map(names_in, cluster.writes)


@pytest.mark.parametrize("is_read", [True, False], ids=["half received", "in the kernel"])
def test_commands_that_are_not_read_yet_fail_behind_a_failure(cluster, monkeypatch, is_read):
    monkeypatch.setattr(connection, "READ_AHEAD_BYTES", math.inf if is_read else 0)
    wire = cluster.connect()
    run(wire, "SET source 1")
    cluster.delay(mentions("copy"))
    send(wire, "SET copy 1")
    cluster.await_delayed()
    between, removal = command("SET", "other", bytes(1_000)), command("DEL", "source")
    wire.send(between[:100] if is_read else between)
    cluster.settle()
    wire.send(b"" if is_read else removal)

    assert cluster.advance_until_reply(wire).startswith(FAILURES)
    wire.send(between[100:] + removal if is_read else b"")

    assert all(reply.startswith(b"-UNAVAILABLE") for reply in read(wire, 2))
    cluster.recover()
    assert wire.ask("DEL", "source") == b":1\r\n"


def test_commands_stop_failing_when_the_kernel_has_no_more_input(cluster, monkeypatch):
    """With TLS, the kernel counts more bytes than the commands have."""
    counts = [10_000]
    monkeypatch.setattr(connection, "unread_in_kernel", lambda _: counts.pop() if counts else 0)
    cluster.refuse(is_write, "x", "unknown")
    assert cluster.wire.ask("SET", "a", 1).startswith(FAILURES)

    cluster.recover()

    assert cluster.wire.ask("SET", "a", 1) == OK
