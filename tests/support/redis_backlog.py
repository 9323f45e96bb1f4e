"""A backlog of large commands at the gateway of a ``redis_cluster.Cluster``."""

import math

from raftcache.gateway.redis.backend import command_queue
from raftcache.gateway.redis.connections import connection, input_turns, total_memory
from raftcache.gateway.redis.limits import BACKLOG_COMMANDS_MIN, SMALL_INPUT_BYTES

from .redis_cluster import mentions
from .redis_gateway import command
from .waiting import wait_until

LARGE = bytes(100_000)
"""It takes two reads of the gateway, and fits into the buffers of the kernel. So does the close of
its connection. :func:`fill_backlog` lowers the size that needs a turn to match."""


def server_of(cluster):
    return cluster.gateway._gateway._redis


def count_waiting(cluster):
    """Return how many connections wait for a turn."""
    return len(server_of(cluster)._memory.turns.waiting)


def count_running(cluster):
    return sum(bool(each.running) for each in list(server_of(cluster)._connections))


def queue_writes(cluster, database, writes):
    """Send each write on its own connection. The first is in flight, and the others are queued."""
    cluster.delay(mentions(writes[0][0]))
    wires = [cluster.connect(database) for _ in writes]
    for count, (wire, (key, value)) in enumerate(zip(wires, writes, strict=True), 1):
        wire.send(command("SET", key, value))
        wait_until(lambda count=count: count_running(cluster) == count, "the write is queued")
        cluster.settle()
    return wires


def fill_backlog(cluster, monkeypatch, turn_bytes=SMALL_INPUT_BYTES):
    """Delay large writes of the key ``page`` until no turns are left; return their connections."""
    monkeypatch.setattr(input_turns, "BACKLOG_BYTES_MAX", BACKLOG_COMMANDS_MIN * 1_000)
    for module in (connection, command_queue):
        monkeypatch.setattr(module, "TURN_BYTES", turn_bytes)
    monkeypatch.setattr(input_turns, "STANDSTILL_SECONDS", math.inf)
    cluster.delay(mentions("page"))
    wires = [cluster.connect() for _ in range(BACKLOG_COMMANDS_MIN)]
    for count, wire in enumerate(wires, 1):
        wire.send(command("SET", "page", bytes(max(len(LARGE), turn_bytes))))
        wait_until(lambda count=count: count_running(cluster) == count, "the write runs")
    turns = server_of(cluster)._memory.turns
    cluster.gateway._loop.call_soon_threadsafe(turns._measure)
    cluster.settle()
    return wires


def fill_memory(cluster, monkeypatch):
    """Let delayed writes exceed the limit of memory, so that jobs need turns too."""
    wires = fill_backlog(cluster, monkeypatch)
    monkeypatch.setattr(total_memory, "CONNECTIONS_BYTES_MAX", len(wires) * len(LARGE) // 2)
    monkeypatch.setattr(total_memory, "RESERVE_BYTES", 0)
    cluster.gateway._loop.call_soon_threadsafe(server_of(cluster)._memory._check)
    cluster.settle()


def send_and_wait(cluster, wire, data):
    """Send large input, and see it wait for a turn."""
    before = count_waiting(cluster)
    wire.send(data)
    wait_until(lambda: count_waiting(cluster) > before, "the connection waits for a turn")
    return wire
