"""A gateway learns from earlier scripts which keys to fetch, and when to expect conflicts."""

import pytest

from raftcache.gateway.redis.scripts import prediction
from tests.support.redis_cluster import (
    Cluster,
    is_hold,
    is_write,
    mentions,
    names_in,
    operations_in,
)
from tests.support.redis_gateway import command

from .calls import array, script

pytestmark = pytest.mark.slow

INCREMENT = {"op": "incr", "key": b"redis/0/a"}


@pytest.fixture
def _no_barriers_for_earlier_conflicts():
    """Override the fixture in conftest.py, because these tests need predicted write barriers."""


@pytest.fixture
def lua_cluster():
    """Return a new cluster, whose gateway has learned nothing from other tests."""
    with Cluster() as running:
        yield running


def test_after_a_conflict_some_runs_with_the_same_keys_begin_with_a_hold(cluster, monkeypatch):
    monkeypatch.setattr(prediction, "BARRIER_RUNS", 2)
    cluster.before(is_write, INCREMENT, once=True)
    counts = []

    for _ in range(4):
        reply = cluster.wire.ask(*script("INCR a"))
        counts.append(len({request["hold"] for request in filter(is_hold, cluster.node.requests)}))

    assert (counts, reply) == ([1, 2, 3, 3], array(b":5"))


def test_scripts_that_arrive_while_a_group_waits_for_its_hold_join_it(cluster):
    cluster.before(is_write, INCREMENT, once=True)
    cluster.wire.ask(*script("INCR a"))
    cluster.reset()
    cluster.delay(is_hold)
    wires = [cluster.connect() for _ in range(4)]
    for wire in wires:
        wire.send(command(*script("INCR a")))
        cluster.await_delayed()
        cluster.settle()
    # When this returns, the gateway has also looked up the sources of the earlier scripts.
    cluster.wire.ask("SCRIPT", "EXISTS", "0" * 40)

    cluster.recover()

    assert [wire.read() for wire in wires] == [array(b":%d" % count) for count in (1, 2, 3, 4)]
    assert len(cluster.writes) == 1


def test_undeclared_keys_that_recur_are_fetched_with_the_declared_ones_while_they_are_used(cluster):
    def fetched_first(*texts):
        cluster.forget_requests()
        cluster.wire.ask(*script(*texts))
        first = next(filter(mentions("lock"), cluster.node.requests))
        return "".join(set(names_in(first)) - {"lock"})

    assert [fetched_first("INCR a", f"INCR {name}") for name in "xxyyz"] == ["", "", "", "a", "a"]
    for _ in range(prediction.SCORE_MAX):
        fetched_first("SET b 1")

    assert fetched_first("GET a") == ""
    assert cluster.store.values[b"redis/0/a"] == b"5"


def test_pages_are_fetched_with_the_declared_keys_after_a_run_has_needed_pages(cluster):
    def fetched_first():
        cluster.forget_requests()
        cluster.wire.ask(*script("LLEN lock"))
        first = next(filter(mentions("lock"), cluster.node.requests))
        return [operation["op"] for operation in operations_in(first)]

    assert [fetched_first(), fetched_first()] == [["get"], ["get", "collection_read"]]


def test_script_that_only_reads_requests_no_barrier_after_a_conflict(cluster):
    reads = "return redis.call('GET', '0' .. redis.call('GET', 'a'))"
    cluster.before(lambda request: request["op"] != "redis_hold", INCREMENT)

    assert cluster.wire.ask("EVAL", reads, 0) == b"$-1\r\n"
    assert not any(map(is_hold, cluster.node.requests))


def test_script_that_only_reads_requests_no_barrier_for_a_contended_key(cluster):
    cluster.before(is_write, INCREMENT, once=True)
    cluster.wire.ask(*script("INCR a"))
    cluster.forget_requests()

    assert cluster.wire.ask("EVAL", "return redis.call('GET', 'a')", 1, "lock") == b"$1\r\n2\r\n"
    assert not any(map(is_hold, cluster.node.requests))
