"""Above the memory limit of all connections, only stalled clients are closed."""

import contextlib
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.common.system.tcp_keepalive import reset_on_close
from raftcache.gateway.redis.connections import input_turns, total_memory
from raftcache.gateway.redis.limits import MIB, RESERVE_BYTES, SILENT_COMMAND_SECONDS
from tests.support.redis_backlog import (
    LARGE,
    count_running,
    count_waiting,
    send_and_wait,
    server_of,
)
from tests.support.redis_cluster import JOBS, OK, mentions, read
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

LIMIT = 2 * MIB
VALUE = bytes(900_000)
PONG = b"+PONG\r\n"
HALVES = {
    "command": (command("MSET", *["k", VALUE] * 3)[:-2], b"\r\n", 1),
    "transaction": (command("MULTI") + command("SET", "k", VALUE) * 3, command("EXEC"), 5),
}
"""Input above the limit, what completes it, and the number of replies."""


@pytest.fixture(autouse=True)
def _small_limit(monkeypatch):
    monkeypatch.setattr(total_memory, "CONNECTIONS_BYTES_MAX", LIMIT)
    monkeypatch.setattr(total_memory, "TRAFFIC_BYTES", 1)
    set_reserve(monkeypatch, 0)


def set_reserve(monkeypatch, size_bytes):
    monkeypatch.setattr(total_memory, "RESERVE_BYTES", size_bytes)
    monkeypatch.setattr(input_turns, "RESERVE_BYTES", size_bytes or 1)


def metric(cluster, name):
    found = {}

    async def find():
        found.update(server_of(cluster).metrics())

    cluster.gateway.run(find())
    return found[name]


def send_half(cluster, data):
    wire, before = cluster.connect(), metric(cluster, "held_bytes")
    wire.send(data)
    wait_until(lambda: metric(cluster, "held_bytes") >= before + len(data) - 99, "all is read")
    return wire


@pytest.mark.parametrize("kind", HALVES)
def test_input_above_the_limit_is_completed_one_connection_after_the_other(cluster, kind):
    half, rest, count = HALVES[kind]
    wires, sizes = [cluster.connect() for _ in range(6)], []

    def write(wire):
        wire.send(half + rest)
        sizes.append(metric(cluster, "held_bytes"))
        return read(wire, count)[-1].endswith(OK)

    with ThreadPoolExecutor(len(wires)) as pool:
        assert all(pool.map(write, wires))
    assert max(sizes) < 2 * LIMIT + len(half)


def test_pipelines_above_the_limit_can_be_sent_whole_before_their_replies_are_read(
    cluster, monkeypatch
):
    monkeypatch.setattr(total_memory, "DEADLOCK_SECONDS", 60)  # This host may be busy.

    def run(wire):
        return wire.ask_all([("ECHO", VALUE)] * 30) == [b"$900000\r\n%b\r\n" % VALUE] * 30

    with ThreadPoolExecutor(2) as pool:
        assert all(pool.map(run, [cluster.connect(), cluster.connect()]))


@pytest.mark.parametrize("kind", HALVES)
def test_a_silent_client_is_closed_but_the_clients_that_wait_for_it_are_not(cluster, kind):
    half, _, _ = HALVES[kind]
    silent = send_half(cluster, half)
    paused = send_and_wait(cluster, cluster.connect(), command("SET", "k", LARGE))
    cluster.advance(SILENT_COMMAND_SECONDS / 2)
    assert cluster.wire.ask("SET", "small", 1) == OK
    assert (count_waiting(cluster), metric(cluster, "dropped_connections")) == (1, 0)

    cluster.advance(SILENT_COMMAND_SECONDS / 2)

    assert paused.read() == OK
    with contextlib.suppress(ConnectionError):
        silent.read_to_end()
    assert metric(cluster, "dropped_connections") == 1


@pytest.mark.parametrize("kind", HALVES)
def test_below_the_limit_a_client_may_be_silent_for_any_time(cluster, monkeypatch, kind):
    monkeypatch.setattr(total_memory, "CONNECTIONS_BYTES_MAX", 2 * LIMIT)
    half, rest, count = HALVES[kind]
    silent = send_half(cluster, half)

    cluster.advance(10 * SILENT_COMMAND_SECONDS)

    assert cluster.wire.ask("SET", "k", LARGE) == OK
    silent.send(rest)
    assert read(silent, count)[-1].endswith(OK)


@pytest.mark.parametrize("kind", HALVES)
def test_ordinary_commands_do_not_wait_for_silent_clients(cluster, monkeypatch, kind):
    set_reserve(monkeypatch, RESERVE_BYTES)
    send_half(cluster, HALVES[kind][0])

    assert [cluster.wire.ask("SET", "k", VALUE) for _ in range(5)] == [OK] * 5
    assert metric(cluster, "dropped_connections") == 0


def test_smaller_commands_pass_the_waiting_writes_that_have_filled_the_reserve(
    cluster, monkeypatch
):
    set_reserve(monkeypatch, 4 * MIB)
    cluster.delay(mentions("result"))
    workers = []
    while not count_waiting(cluster):
        workers.append(cluster.connect(JOBS))
        sending = threading.Thread(target=workers[-1].send, args=[command("SET", "result", VALUE)])
        sending.start()
        wait_until(lambda: count_running(cluster) + count_waiting(cluster) == len(workers), "read")
        cluster.advance(1)

    assert metric(cluster, "held_bytes") < LIMIT + 4 * MIB + len(VALUE)
    assert cluster.wire.ask("SET", "k", LARGE) == OK
    cluster.recover()
    assert [wire.read() for wire in workers] == [OK] * len(workers)


def request_unread_replies(cluster, count):
    cluster.wire.ask("SET", "large", VALUE)
    wire = cluster.connect()
    wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
    wire.send(command("GET", "large") * count)
    return wire


def test_a_client_that_reads_no_replies_is_closed(cluster, caplog):
    request_unread_replies(cluster, 50)

    wait_until(lambda: "it reads no replies" in caplog.text, "the connection is closed")

    assert metric(cluster, "held_bytes") < LIMIT
    assert cluster.wire.ask("PING") == PONG


def test_a_client_that_reads_its_replies_is_only_slowed(cluster, monkeypatch):
    monkeypatch.setattr(total_memory, "DEADLOCK_SECONDS", 60)
    wire = request_unread_replies(cluster, 50)
    wait_until(lambda: metric(cluster, "held_bytes") > LIMIT, "memory is short")

    assert set(read(wire, 50)) == {b"$900000\r\n%b\r\n" % VALUE}


def test_far_above_the_limit_the_client_with_the_most_replies_is_closed_at_once(
    cluster, monkeypatch, caplog
):
    monkeypatch.setattr(total_memory, "DEADLOCK_SECONDS", 1_000)
    monkeypatch.setattr(total_memory, "REPLIES_BYTES_MAX", 2 * LIMIT)
    cluster.wire.ask_all([("RPUSH", "list", VALUE)] * 20)

    cluster.connect().send(command("LRANGE", "list", 0, -1))

    wait_until(lambda: "it has the most replies" in caplog.text, "the connection is closed")


@pytest.mark.parametrize("is_transaction", [False, True])
def test_the_running_commands_of_clients_that_have_left_still_count(cluster, is_transaction):
    write = command("SET", "page", VALUE)
    cluster.delay(mentions("page"))
    for _ in range(2):
        with cluster.connect() as wire:
            wire.send(command("MULTI") + write + command("EXEC") if is_transaction else write)
            wait_until(lambda: count_running(cluster), "the write runs")
            reset_on_close(wire.socket)
        wait_until(lambda: not count_running(cluster), "the gateway notices the reset")

    wire = send_and_wait(cluster, cluster.connect(), command("SET", "k", VALUE))
    cluster.advance(1)
    assert count_waiting(cluster) == 1

    cluster.recover()
    assert wire.read() == OK


def test_blocked_pops_do_not_keep_large_input_from_being_completed(cluster):
    """They run, but they may never end and free their memory."""
    for count in range(1, 46):
        cluster.connect().send(command("BLPOP", *[bytes(1_000)] * 13, 0))
        wait_until(lambda count=count: count_running(cluster) == count, "the pop blocks")
    start, end, _ = HALVES["command"]

    with ThreadPoolExecutor(1) as pool:
        pool.submit(cluster.wire.send, start + end)
        assert cluster.wire.read() == OK
