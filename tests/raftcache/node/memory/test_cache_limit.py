"""A new limit or policy takes effect in a running cluster, also if nobody writes."""

import pytest

from raftcache.node.memory import quota
from raftcache.settings import GIB, MIB
from tests.support.simulated_nodes import alarms, caught_up, ready

from .full_cache import POLICIES, VALUE, keys, limit, put, weight


def fill(cluster, leader, pattern, count, **fields):
    ops = [{"op": "set", "key": pattern % n, "value": VALUE, **fields} for n in range(count)]
    for start in range(0, count, 20):
        assert cluster.ask(leader, "batch", ops=ops[start : start + 20])["ok"]


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(quota, "EXCESS_KEYS_MAX", 10)


@pytest.mark.parametrize("eviction", POLICIES)
def test_a_lower_limit_is_reached_in_steps_and_no_more_is_evicted(eviction):
    cluster, leader, others = ready()
    fill(cluster, leader, b"%03d", 200, ttl_ms=10**9)
    each = weight(cluster, leader) // 200
    log = cluster.process(leader).server.raft.state.log
    before = log.last_index

    limit(cluster, eviction, 50 * each)
    cluster.run_until(lambda: weight(cluster, others[0]) <= 50 * each)
    cluster.run_ms(500)

    assert len(keys(cluster, leader)) == 50
    assert log.last_index - before >= 15
    caught_up(cluster)


@pytest.mark.parametrize(("missing", "left"), [(0, 20), (1, 19)])
def test_data_exactly_at_the_limit_stays(missing, left):
    cluster, leader, _ = ready()
    fill(cluster, leader, b"%03d", 20)

    limit(cluster, "allkeys-lru", weight(cluster, leader) - missing)
    cluster.run_ms(1_000)

    assert len(keys(cluster, leader)) == left


def test_only_what_the_present_policy_allows_is_evicted():
    cluster, leader, _ = ready()
    fill(cluster, leader, b"timed%02d", 40, ttl_ms=10**9)
    fill(cluster, leader, b"kept%02d", 40)
    fill(cluster, leader, b"%02d~pinned", 40)

    for eviction, left in (("none", 120), ("volatile-lru", 80), ("allkeys-lfu", 40)):
        limit(cluster, eviction, 1_000)
        cluster.run_ms(1_000)
        assert len(keys(cluster, leader)) == left
        assert alarms(cluster, leader) == ["over_quota", "cache_almost_full"]

    limit(cluster, "none", MIB)
    assert put(cluster, leader, b"new")["ok"]


def test_a_new_leader_continues():
    cluster, leader, others = ready()
    fill(cluster, leader, b"%03d", 200)
    each = weight(cluster, leader) // 200
    limit(cluster, "allkeys-lru", 50 * each)
    cluster.run_until(lambda: weight(cluster, leader) < 180 * each)

    cluster.kill(leader)
    cluster.run_until(lambda: weight(cluster, others[0]) <= 50 * each)
    cluster.run_ms(500)

    assert len(keys(cluster, others[0])) == 50


@pytest.mark.slow
def test_a_few_evictable_keys_are_found_among_many_others():
    cluster, leader, _ = ready()
    fill(cluster, leader, b"%04d~pinned", 1_200)
    pinned = weight(cluster, leader)
    fill(cluster, leader, b"z%02d", 20)

    limit(cluster, "allkeys-lru", pinned)
    cluster.run_until(lambda: weight(cluster, leader) <= pinned)

    assert cluster.process(leader).server.store.key_count == 1_200


def test_the_bounds_of_disk_and_log_follow_the_limit():
    cluster, leader, _ = ready()
    snapshots = cluster.process(leader).server.snapshots

    for size in (4 * GIB, 2 * MIB):
        limit(cluster, "none", size)
        cluster.run_until(lambda size=size: snapshots.sizing.cache_bytes == size)
        log_bytes = snapshots.sizing.log_bytes
        assert log_bytes // 4 < snapshots.snapshots.log.held_bytes_max <= log_bytes // 2
