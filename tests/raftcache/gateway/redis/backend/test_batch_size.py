"""How many bytes of writes share a request, and what happens if the nodes refuse as many."""

import pytest
from msgspec.structs import force_setattr

from raftcache.gateway.redis.backend.command_queue import (
    BYTES_MAX,
    MIXED_REQUESTS,
    REDUCED_BYTES_MAX,
    REDUCED_SECONDS,
    SMALL_CALL_BYTES,
)
from raftcache.gateway.redis.limits import KIB
from tests.support.redis_backlog import LARGE, count_running, queue_writes, server_of
from tests.support.redis_cluster import JOBS, OK, mentions, names_in, read
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until


def write_from_many(cluster, values, database=0):
    """Queue each write on its own connection; return the number of keys in each request."""
    wires = queue_writes(cluster, database, [("first", LARGE), *enumerate(values)])
    cluster.forget_requests()
    cluster.recover()
    assert [wire.read() for wire in wires] == [OK] * len(wires)
    return key_counts(cluster)


def write_in_pipeline(cluster, values):
    """Send a pipeline that the gateway reads before it begins; return the replies."""
    cluster.delay(mentions("first"))
    cluster.wire.send(command("SET", "first", bytes(SMALL_CALL_BYTES)))
    cluster.await_delayed()
    data = b"".join(command("SET", *each) for each in enumerate(values))
    cluster.wire.send(data)
    [running] = [each for each in list(server_of(cluster)._connections) if each.running]
    wait_until(lambda: running.input_bytes >= len(data), "the pipeline is read")
    cluster.forget_requests()
    cluster.recover()
    return read(cluster.wire, 1 + len(values))[1:]


def key_counts(cluster):
    names = map(names_in, cluster.writes)
    return [len(each) for each in names if each and "first" not in each]


@pytest.mark.parametrize("database", [0, JOBS])
def test_the_writes_of_many_connections_share_a_mebibyte(cluster, database):
    assert write_from_many(cluster, [LARGE] * 12, database) == [10, 2]


def test_the_writes_of_a_pipeline_share_a_mebibyte(cluster):
    assert write_in_pipeline(cluster, [LARGE] * 10) == [OK] * 10
    assert key_counts(cluster) == [10]


@pytest.mark.parametrize("call", [["GET", "k"], ["SET", "k", 1]])
def test_requests_are_shorter_for_a_while_after_a_small_call(cluster, call):
    cluster.wire.ask_all([call] * 2)

    assert write_from_many(cluster, [LARGE] * 12) == [6, 6]
    for _ in range(MIXED_REQUESTS // 2):
        write_from_many(cluster, [LARGE] * 2)
    assert write_from_many(cluster, [LARGE] * 12) == [10, 2]


def test_a_pipeline_of_medium_values_is_sent_in_short_requests(cluster):
    assert write_in_pipeline(cluster, [bytes(KIB)] * 900) == [OK] * 900
    assert max(key_counts(cluster)) < 400


def test_the_medium_values_of_many_connections_are_sent_in_short_requests(cluster):
    wires = queue_writes(cluster, 0, [("first", LARGE)])
    for number in range(4):
        wires.append(wire := cluster.connect())
        wire.send(command("MSET", *(x for n in range(100) for x in (f"{number}.{n}", bytes(KIB)))))
    wait_until(lambda: count_running(cluster) == len(wires), "the writes are queued")
    cluster.forget_requests()
    cluster.recover()

    assert [wire.read() for wire in wires] == [OK] * len(wires)
    assert key_counts(cluster) == [200, 200]


@pytest.mark.parametrize(("large", "expected"), [(2, [4]), (3, [2, 3])])
def test_small_writes_do_not_share_the_commit_of_a_backlog(cluster, large, expected):
    assert write_from_many(cluster, [LARGE] * large + [1, 1]) == expected


def test_requests_are_smaller_for_a_while_after_a_refusal(cluster):
    cluster.refuse(lambda request: len(names_in(request)) > 1, "too_large")
    cluster.wire.send(command("MSET", "a", LARGE, "b", LARGE, "c", LARGE))
    cluster.wire.read()
    cluster.recover()
    wait_until(lambda: not count_running(cluster), "the write has ended")

    assert write_from_many(cluster, [LARGE] * 4) == [2, 2]
    cluster.advance(REDUCED_SECONDS)
    assert write_from_many(cluster, [LARGE] * 4) == [4]


def test_a_refused_pipeline_is_sent_in_halves(cluster):
    force_setattr(cluster.store.server.limits, "request_bytes", 50 * KIB)

    assert write_in_pipeline(cluster, [bytes(10 * KIB)] * 16) == [OK] * 16
    assert [count for count in key_counts(cluster) if count <= 4] == [4] * 4


@pytest.mark.parametrize("limit", [4 * KIB, REDUCED_BYTES_MAX, BYTES_MAX // 2, BYTES_MAX])
def test_writes_that_fill_a_low_limit_of_requests_succeed(cluster, limit):
    force_setattr(cluster.store.server.limits, "request_bytes", limit)
    values = [bytes([number]) * (limit // 4) for number in range(8)]
    wires = [cluster.connect() for _ in range(3)]

    for number, wire in enumerate(wires):
        wire.send(b"".join(command("SET", f"k{number}", value) for value in values))

    for number, wire in enumerate(wires):
        assert read(wire, len(values)) == [OK] * len(values)
        assert wire.ask("GET", f"k{number}").endswith(values[-1] + b"\r\n")
