"""Commands share a request only up to a bounded amount of work."""

import pytest

from raftcache.gateway.redis.backend import batches
from raftcache.gateway.redis.backend.backend import LARGE_GROUPS_MAX
from tests.support.redis_cluster import OK, is_write, mentions, names_in, run, send
from tests.support.waiting import wait_until

WRITES = [
    "ZADD k 1 a 2 b",
    "ZREM k a b",
    "HSET k a 1 b 2",
    "SADD k a b",
    "SPOP k 2",
    "ZPOPMIN k 2",
    "LREM k 0 a",
    "MULTI; SADD k a b; EXEC",
]


@pytest.fixture
def four_members(monkeypatch):
    monkeypatch.setattr(batches, "MEMBERS_MAX", 4)
    monkeypatch.setattr(batches, "MEMBERS_PER_SEARCH", 2)


def commands_per_request(cluster):
    return [names_in(request).count("k") for request in cluster.writes]


@pytest.mark.usefixtures("four_members")
@pytest.mark.parametrize("between", ["; ", "; GET other; "])
def test_pipeline_is_divided_by_its_members(cluster, between):
    for write in WRITES:
        cluster.reset()

        run(cluster.wire, between.join([write] * 5))

        assert commands_per_request(cluster) == [2, 2, 1], write


@pytest.mark.usefixtures("four_members")
@pytest.mark.parametrize("write", ["ZADD k 1 a 2 b", "SPOP k 2"])
def test_commands_of_many_connections_are_divided_by_their_members(cluster, write):
    wires = [cluster.connect() for _ in range(5)]
    cluster.delay(is_write)
    send(cluster.wire, "SET first v")
    cluster.await_delayed()
    for wire in wires:
        send(wire, write)
    cluster.settle()

    cluster.recover()

    assert not any(wire.read().startswith(b"-") for wire in wires)
    assert max(commands_per_request(cluster)) == 2


@pytest.mark.parametrize(("popped", "is_large"), [(1, False), (2, True)])
def test_short_transaction_with_large_removals_spans_several_entries(cluster, popped, is_large):
    cluster.wire.ask("ZADD", "k", *(part for n in range(10_002) for part in (n, n)))
    cluster.forget_requests()

    replies = run(
        cluster.wire, f"MULTI; ZREMRANGEBYRANK k 0 9998; ZPOPMIN k {popped}; EXEC; ZCARD k"
    )

    assert replies[-2].startswith(b"*2\r\n:9999\r\n*%d\r\n" % (2 * popped))
    assert replies[-1] == b":%d\r\n" % (3 - popped)
    assert any("step" in request for request in cluster.writes) == is_large


@pytest.mark.parametrize(("searches", "is_large"), [(100, False), (101, True)])
def test_transaction_with_many_searches_spans_several_entries(cluster, searches, is_large):
    replies = run(cluster.wire, f"MULTI; {'LREM k 0 a; ' * searches}EXEC")

    assert replies[-1] == b"*%d\r\n" % searches + b":0\r\n" * searches
    assert any("step" in request for request in cluster.writes) == is_large


@pytest.mark.usefixtures("four_members")
def test_write_overtakes_a_backlog_only_in_another_database(cluster):
    writes = [*[(0, "SADD k a b c")] * 3, (0, "SET same v"), (1, "SET other v")]
    wires = {cluster.connect(database): write for database, write in writes}
    cluster.delay(is_write)
    for wire, write in {cluster.wire: "SET first v", **wires}.items():
        send(wire, write)
        cluster.await_delayed()
        cluster.settle()

    cluster.recover()

    assert not any(wire.read().startswith(b"-") for wire in wires)
    names = [name for request in cluster.writes for name in names_in(request)]
    assert names == ["first", "k", "other", "k", "k", "same"]


def test_few_large_groups_are_in_flight(cluster):
    def in_flight():
        return len({request["seq"] for _, request in cluster.node.lost})

    wires = [cluster.connect(database) for database in range(LARGE_GROUPS_MAX + 1)]
    cluster.delay(mentions("1000"))
    for wire in wires:
        send(wire, "MSET " + " ".join(f"{number} v" for number in range(1_001)))
    wait_until(lambda: in_flight() >= LARGE_GROUPS_MAX)
    cluster.settle()

    assert cluster.wire.ask("SET", "k", "v") == OK
    assert in_flight() == LARGE_GROUPS_MAX
    cluster.recover()
    assert {wire.read() for wire in wires} == {OK}
