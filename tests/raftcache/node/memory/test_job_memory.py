"""The memory limit of job databases, and the workers' reserve beyond the job and cache limits."""

import msgspec
import pytest

from raftcache.common.formats.redis_databases import RESERVES_PREFIX
from raftcache.node.memory.job_reserve import cache_reserve_bytes
from raftcache.node.memory.memory_alarms import WAITING_MS
from raftcache.node.scheduler import CHECK_MS
from raftcache.settings import GIB, KIB, MIB, Limits
from tests.support.simulated_nodes import alarms, configure, ready

from .full_cache import CACHE_BYTES, keys, put

HOUR_MS = 3_600_000
JOB = b"redis/15/job"
SHARE_BYTES = CACHE_BYTES // 2
AT_BOTH_LIMITS = pytest.mark.parametrize(
    ("percent", "limit"), [(100, CACHE_BYTES), (50, SHARE_BYTES)], ids=["cache", "share"]
)


class Cache:
    """A cluster with a job database, which a test can fill to an exact size with a single value."""

    def __init__(self, percent):
        self.cluster, self.leader, _ = ready()
        self.configure(
            cache_bytes=CACHE_BYTES, never_evict=("redis/15/", "kept/"), max_job_percent=percent
        )
        self.store = self.cluster.process(self.leader).server.store

    def configure(self, **limits):
        for process in self.cluster.running:
            process.server.limits = msgspec.structs.replace(process.server.limits, **limits)
        self.cluster.run_ms(500)

    def restart(self, **changes):
        """Restart all nodes, so that the next leader knows only what is in the store."""
        self.cluster.run_ms(2 * CHECK_MS)
        limits = msgspec.structs.asdict(self.cluster.process(self.leader).server.limits)
        for name in self.cluster.names:
            self.cluster.kill(name)
        for name in self.cluster.names:
            self.cluster.start(name)
        self.cluster.run_until(lambda: len(self.cluster.running) == len(self.cluster.names))
        for name in self.cluster.names:
            configure(self.cluster, name, **limits | changes)
        self.leader = self.cluster.elect()
        self.store = self.cluster.process(self.leader).server.store

    def saved_reserves(self):
        self.cluster.run_ms(2 * CHECK_MS)
        return [key for key in keys(self.cluster, self.leader) if key.startswith(RESERVES_PREFIX)]

    def ask(self, op, **fields):
        return self.cluster.ask(self.leader, op, **fields)

    def write(self, kind, *operations):
        return self.ask("group", do=operations, **({"job_write": kind} if kind else {}))

    def fill_to(self, size, kind=None):
        value = bytes(size - self.store.record_bytes(JOB, 0, timed=False))
        return self.write(kind, {"op": "set", "key": JOB, "value": value})["ok"]

    def alarms(self):
        return alarms(self.cluster, self.leader)


@AT_BOTH_LIMITS
def test_each_kind_of_write_may_use_its_part_of_the_reserve(percent, limit):
    reserve = limit // 4
    cache = Cache(percent)
    parts = {None: 0, "merged": 0, "new_job": 0, "delayed_job": 1, "other": 3}
    for kind, quarters in parts.items():
        end = limit + reserve * quarters // 4
        assert not cache.fill_to(end + 1, kind)
        assert cache.fill_to(end, kind)

    end = max(limit + reserve, CACHE_BYTES * 9 // 10)
    assert cache.fill_to(end, "worker")
    assert not cache.fill_to(end + 1, "worker")

    session = cache.ask("session_open", ttl_ms=60_000)["session"]
    assert cache.ask("set", key=b"lock", value=b"", session=session, bind=True)["ok"]


@AT_BOTH_LIMITS
def test_a_worker_may_store_one_job_that_is_larger_than_the_reserve(percent, limit):
    end = limit * 19 // 10
    cache = Cache(percent)
    assert cache.fill_to(limit)
    assert cache.fill_to(end, "worker")
    assert not cache.fill_to(end + 1, "worker")


@pytest.mark.parametrize(
    ("cache", "value", "reserve"),
    [(GIB, KIB, 8 * MIB), (GIB, 8 * MIB, 64 * MIB), (64 * MIB, 8 * MIB, 16 * MIB)],
)
def test_the_reserve_above_the_cache_grows_with_the_largest_value(cache, value, reserve):
    assert cache_reserve_bytes(Limits(cache_bytes=cache, value_bytes=value)) == reserve


def test_workers_evict_nothing_beyond_their_reserve():
    cache = Cache(50)
    assert cache.ask("set", key=b"page", value=bytes(CACHE_BYTES // 3), ttl_ms=HOUR_MS)["ok"]
    assert cache.fill_to(SHARE_BYTES * 5 // 4, "worker")
    assert not cache.fill_to(SHARE_BYTES * 5 // 4 + 1, "worker")


@AT_BOTH_LIMITS
def test_the_reserve_follows_the_data_down_to_a_lowered_limit(percent, limit):
    reserve = limit // 4
    cache = Cache(percent)
    assert cache.fill_to(limit)
    cache.configure(cache_bytes=CACHE_BYTES // 2)

    for size in (limit, limit * 3 // 4):
        assert cache.fill_to(size)
        assert not cache.fill_to(size + 1, "delayed_job")
        assert cache.fill_to(size + reserve * 3 // 8, "other")
        assert not cache.fill_to(size + reserve * 3 // 8 + 1, "other")


@AT_BOTH_LIMITS
def test_a_new_leader_grants_no_further_reserve(percent, limit):
    end = limit * 19 // 10
    cache = Cache(percent)
    cache.configure(eviction="allkeys-lru")
    assert cache.fill_to(limit)
    assert cache.fill_to(end, "worker")

    for _ in range(2):
        cache.restart()
        assert not cache.fill_to(end + 1, "worker")


@AT_BOTH_LIMITS
@pytest.mark.parametrize("change", [Cache.configure, Cache.restart])
def test_a_lowered_limit_moves_the_reserve_once(percent, limit, change):
    end = limit + limit // 8
    cache = Cache(percent)
    assert cache.fill_to(limit)
    change(cache, cache_bytes=CACHE_BYTES // 2)
    assert cache.fill_to(end - 1, "worker")

    cache.restart()

    assert cache.fill_to(end, "worker")
    assert not cache.fill_to(end + 1, "worker")


@AT_BOTH_LIMITS
@pytest.mark.parametrize("change", [Cache.configure, Cache.restart])
def test_workers_have_a_reserve_after_a_raised_limit_is_lowered_again(percent, limit, change):
    cache = Cache(percent)
    assert cache.fill_to(limit)
    assert cache.fill_to(limit * 3 // 2, "worker")
    change(cache, cache_bytes=CACHE_BYTES * 4)
    assert cache.fill_to(limit * 3)

    change(cache, cache_bytes=CACHE_BYTES)

    assert cache.fill_to(limit * 3 + 1, "worker")


@AT_BOTH_LIMITS
def test_a_reserve_is_saved_only_until_the_data_is_within_the_limit(percent, limit):
    cache = Cache(percent)
    assert cache.fill_to(limit * 5 // 4 - 1, "worker")
    assert not cache.saved_reserves()
    assert cache.fill_to(limit * 5 // 4 + 1, "worker")
    assert cache.saved_reserves()
    assert cache.fill_to(limit)
    assert not cache.saved_reserves()


@pytest.mark.parametrize("value", [b"", b"\xff", b"[]", b'{"limit": 1, "start": "x"}'])
def test_a_saved_reserve_that_a_client_has_overwritten_is_restored(value):
    cache = Cache(100)
    assert cache.fill_to(CACHE_BYTES)
    assert cache.fill_to(CACHE_BYTES * 3 // 2, "worker")
    [key] = cache.saved_reserves()
    assert cache.ask("set", key=key, value=value)["ok"]

    cache.restart()

    assert not cache.fill_to(CACHE_BYTES * 3 // 2 + 1, "worker")


@AT_BOTH_LIMITS
def test_a_merged_request_does_not_pass_freed_memory_on_to_a_producer(percent, limit):
    cache = Cache(percent)
    assert cache.fill_to(limit)
    exchange = {"op": "delete", "key": JOB}, {"op": "set", "key": JOB + b"2", "value": b""}
    assert cache.write("merged", *exchange)["error"] == "over_quota"
    assert cache.write(None, *exchange)["ok"]


@pytest.mark.parametrize("never_evict", [(), ("redis/14/",)])
def test_workers_have_the_reserve_in_a_database_that_no_setting_names(never_evict):
    cache = Cache(50)
    cache.configure(never_evict=never_evict, eviction="volatile-lru")
    assert cache.fill_to(CACHE_BYTES)
    refusal = cache.write(None, {"op": "set", "key": b"redis/15/record", "value": b""})
    assert refusal["has_job_reserve"]
    assert not cache.fill_to(CACHE_BYTES + 1, "new_job")

    assert cache.fill_to(CACHE_BYTES * 5 // 4, "worker")
    cache.restart()

    assert not cache.fill_to(CACHE_BYTES * 5 // 4 + 1, "worker")
    assert cache.fill_to(CACHE_BYTES // 2)
    assert cache.saved_reserves() == []


def test_other_keys_stay_and_do_not_count_for_the_share():
    cache = Cache(50)
    others = [b"kept/1", b"redis/1/session"]
    assert put(cache.cluster, cache.leader, others[0])["ok"]
    assert cache.fill_to(SHARE_BYTES)
    assert put(cache.cluster, cache.leader, others[1], HOUR_MS)["ok"]

    refusal = cache.ask("copy", key=others[1], target=JOB + b"2", move=True)

    assert "cache.max_job_percent" in refusal["message"]
    assert keys(cache.cluster, cache.leader) == [*others, JOB]
    sizes = cache.ask("status")["sizes"]
    assert sizes["job_bytes"] == sizes["job_bytes_max"] == SHARE_BYTES


@AT_BOTH_LIMITS
def test_an_alarm_lasts_as_long_as_workers_wait(percent, limit):
    cache = Cache(percent)
    assert cache.fill_to(limit)
    assert not cache.fill_to(limit + 1, "new_job")
    assert "workers_wait" not in cache.alarms()

    assert cache.fill_to(limit * 5 // 4, "worker")
    assert not cache.fill_to(2 * CACHE_BYTES, "worker")
    assert "workers_wait" in cache.alarms()

    cache.cluster.run_ms(WAITING_MS)
    assert "workers_wait" not in cache.alarms()


def test_an_alarm_warns_before_producers_are_refused():
    cache = Cache(50)
    for size, expected in (
        (SHARE_BYTES * 8 // 10, []),
        (SHARE_BYTES * 8 // 10 + 1, ["jobs_almost_full"]),
        (SHARE_BYTES, ["over_quota", "jobs_almost_full"]),
        (1_000, []),
    ):
        assert cache.fill_to(size)
        assert cache.alarms() == expected


@pytest.mark.parametrize(
    ("eviction", "fields", "warns"),
    [
        ("none", {"key": b"page", "ttl_ms": HOUR_MS}, True),
        ("volatile-lru", {"key": b"page"}, True),
        ("volatile-lru", {"key": b"page", "ttl_ms": HOUR_MS}, False),
        ("allkeys-lru", {"key": b"page"}, False),
        ("allkeys-lru", {"key": b"page~pinned"}, True),
        ("allkeys-lru", {"key": b"kept/page", "ttl_ms": HOUR_MS}, True),
        ("allkeys-lru", {"key": JOB}, True),
    ],
)
def test_unevictable_data_warns_before_a_refusal_and_after_a_restart(eviction, fields, warns):
    cache = Cache(100)
    cache.configure(eviction=eviction)
    overhead = cache.store.record_bytes(fields["key"], 0, timed="ttl_ms" in fields)
    size = CACHE_BYTES * 8 // 10 - overhead
    expected = ["cache_almost_full"] if warns else []

    assert cache.ask("set", value=bytes(size), **fields)["ok"]
    assert cache.alarms() == []
    assert cache.ask("set", value=bytes(size + 1), **fields)["ok"]
    assert cache.alarms() == expected

    cache.restart()
    cache.cluster.run_ms(500)
    assert [alarms(cache.cluster, name) for name in cache.cluster.names] == [expected] * 3


@AT_BOTH_LIMITS
@pytest.mark.parametrize(
    ("kind", "percent_used", "alarm"), [(None, 60, "over_quota"), ("worker", 190, "workers_wait")]
)
def test_the_alarm_of_a_refusal_survives_a_failover(percent, limit, kind, percent_used, alarm):
    cache = Cache(percent)
    cluster = cache.cluster
    assert cache.fill_to(limit * min(100, percent_used) // 100)
    assert cache.fill_to(limit * percent_used // 100, kind)
    assert not cache.write(kind, {"op": "set", "key": JOB + b"2", "value": bytes(limit // 2)})["ok"]
    raised = cache.alarms()
    assert alarm in raised
    cluster.run_ms(100)

    cluster.kill(cache.leader)
    cache.leader = cluster.elect()
    assert cache.alarms() == raised

    assert cache.ask("delete", key=JOB)["ok"]
    cluster.run_ms(WAITING_MS)
    assert not any(alarms(cluster, process.name) for process in cluster.running)
