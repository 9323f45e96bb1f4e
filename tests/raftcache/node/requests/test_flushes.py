"""A large flush in a cluster: failovers, snapshots, watches and a full cache."""

import pytest

from raftcache.store import machine
from raftcache.store.apply import flushes
from tests.support.simulated_nodes import (
    SNAPPY,
    alarms,
    base_index,
    caught_up,
    configure,
    fill,
    ready,
)

from .watching import events_of, start_watch

KEYS = 300


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 10)
    monkeypatch.setattr(machine, "FREED_MAX", 1)


def store_of(cluster, name):
    return cluster.process(name).server.store


def write_keys(cluster, node):
    ops = [{"op": "set", "key": b"a/%03d" % number, "value": b"old"} for number in range(KEYS)]
    assert cluster.ask(node, "batch", ops=ops)["ok"]


def flush(cluster, node):
    reply = cluster.ask(node, "delete_range", prefix=b"a/", flush=True)
    assert reply["deleted"] == KEYS
    return reply["store_rev"]


def wait_until_freed(cluster):
    cluster.run_until(lambda: not any(p.server.store.has_flushed_keys for p in cluster.running))
    caught_up(cluster)


@pytest.mark.slow
def test_the_next_leader_frees_the_rest():
    cluster, leader, followers = ready()
    write_keys(cluster, leader)
    flush(cluster, leader)
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() in followers)
    successor = cluster.leader()
    assert not cluster.ask(successor, "get", key=b"a/299")["found"]
    assert store_of(cluster, successor).has_flushed_keys
    wait_until_freed(cluster)
    assert store_of(cluster, successor).data_bytes == 0


@pytest.mark.slow
def test_a_snapshot_from_the_middle_of_a_flush_is_sent(monkeypatch):
    cluster, leader, (late, _) = ready(profile=SNAPPY)
    write_keys(cluster, leader)
    cluster.kill(late)
    monkeypatch.setattr(machine, "FREED_MAX", 0)
    needed = store_of(cluster, leader).last_applied
    flush(cluster, leader)
    fill(cluster, leader, 40)
    cluster.run_until(lambda: base_index(cluster, leader) > needed + 1)
    cluster.start(late)
    cluster.run_until(lambda: store_of(cluster, late).has_flushed_keys)
    assert store_of(cluster, late).keyspace.flushed.count == KEYS
    assert store_of(cluster, late).find(b"a/000") is None


def test_only_watches_of_the_flushed_range_get_compacted():
    cluster, leader, (follower, _) = ready()
    write_keys(cluster, leader)
    caught_up(cluster)
    watched = [{"key": b"a/123"}, {"prefix": b"a/2"}, {"prefix": b""}]
    calls = [start_watch(cluster, follower, **fields) for fields in watched]
    other = start_watch(cluster, follower, prefix=b"b/")
    rev = flush(cluster, leader)
    cluster.run_until(lambda: all(call.done for call in calls))
    calls = [call.reply for call in calls]
    calls += [cluster.ask(follower, "watch", from_rev=rev, **fields) for fields in watched]
    assert {(reply["error"], reply["oldest"]) for reply in calls} == {("compacted", rev + 1)}
    cluster.ask(leader, "set", key=b"b/1", value=b"new")
    cluster.run_until(lambda: other.done)
    assert events_of(other.reply) == [("set", rev + 1, b"b/1", b"new")]


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["none", "allkeys-lru"])
def test_a_full_cache_takes_writes_at_once_and_evicts_nothing(eviction):
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"other", value=b"")
    write_keys(cluster, leader)
    store = store_of(cluster, leader)
    configure(cluster, leader, cache_bytes=store.data_bytes, eviction=eviction)
    flush(cluster, leader)
    assert alarms(cluster, leader) == []
    assert cluster.ask(leader, "set", key=b"a/new", value=b"x" * 9_000)["ok"]
    assert store.has_flushed_keys
    wait_until_freed(cluster)
    assert (store.key_count, store.stats.evicted) == (2, 0)


def test_options_that_do_not_fit_are_refused():
    cluster, leader, _ = ready()
    operation = {"op": "delete_range", "prefix": b"a/", "flush": True}
    assert cluster.ask(leader, "txn", then=[operation])["error"] == "bad_request"
    reply = cluster.ask(leader, "delete_range", prefix=b"a/", keep_recipes=True)
    assert reply["error"] == "bad_request"
