"""Reports of waiting workers, of the time since a queue's last pop, and of evictable jobs."""

import math
import re

import pytest

from raftcache.gateway.api.prometheus import exposition
from raftcache.monitoring.job_warnings import NEARLY_FULL_PERCENT
from raftcache.node.jobs import cache_databases
from raftcache.node.jobs.waiting_workers import GATEWAYS_MAX, VALID_MS, WaitingWorkers
from raftcache.node.requests.subscription_relay import SETTLE_MS, SILENCE_MS
from raftcache.status import CollectionLength, UnprotectedJobs
from raftcache.store.collections.actions import Push, Put
from raftcache.store.model.commands import CollectionWrite
from raftcache.store.state.served_times import KEYS_MAX, ServedTimes
from tests.raftcache.store.elements import Store, add_scores, pop, push, write
from tests.support.job_keys import CACHE_KEYS, JOB_KEYS, SIDEKIQ_JOB
from tests.support.simulated_nodes import fill

from .job_cluster import Jobs, about

CELERY = b"redis/15/celery"


@pytest.fixture
def jobs():
    return Jobs()


def creation_of(key, key_type, element):
    return {
        "string": {"op": "set", "key": key, "value": element},
        "list": push(key, element),
        "zset": add_scores(key, {element: 1}),
        "set": write(key, "set", Put([element])),
        "hash": write(key, "hash", Put([element], [b"1"])),
    }[key_type]


def test_the_workers_of_all_gateways_count_without_a_log_entry(jobs):
    last_index = jobs.cluster.ask(jobs.leader, "status")["last_index"]

    jobs.report("first", (15, b"celery", "list", 2), (15, b"celery\x06\x163", "list", 2))
    jobs.report("second", (15, b"celery", "list", 3))
    assert jobs.workers() == {b"celery": 5}
    jobs.report("second")
    assert jobs.workers() == {b"celery": 2}

    assert jobs.cluster.ask(jobs.leader, "status")["last_index"] == last_index


def test_reports_expire_and_their_number_is_bounded():
    workers = WaitingWorkers()
    for number in range(GATEWAYS_MAX + 1):
        workers.update(0, str(number), [(15, b"celery", "list", 1)])

    assert workers.counts(VALID_MS - 1).total() == GATEWAYS_MAX
    assert not workers.counts(VALID_MS)


def test_workers_of_bullmq_count_for_their_list_and_workers_of_dramatiq_are_unknown(jobs):
    jobs.write(push(b"redis/15/bull:a:wait", b"1"))
    jobs.write(push(b"redis/15/dramatiq:a", b"1"))
    jobs.write(creation_of(b"redis/15/dramatiq:a.msgs", "hash", b"1"))

    jobs.report("first", (15, b"bull:a:marker", "zset", 2), (15, b"bull:b:marker", "zset", 1))

    assert jobs.workers() == {b"bull:a:wait": 2, b"bull:b:wait": 1, b"dramatiq:a": None}


@pytest.mark.parametrize("taking", [pop(CELERY), pop(CELERY, target=b"redis/15/taken", left=True)])
def test_only_a_removal_serves_a_backlog(jobs, taking):
    jobs.write(push(CELERY, b"1", b"2"))
    jobs.cluster.run_ms(5_000)
    jobs.write(push(CELERY, b"3"))
    backlog = jobs.queues().longest[0]
    assert (backlog.last_served_ms, backlog.unserved_ms) == (None, about(5_000))

    jobs.write(taking)
    jobs.cluster.run_ms(3_000)

    backlog = jobs.queues().longest[0]
    assert backlog.last_served_ms == backlog.unserved_ms == about(3_000)


def test_the_time_in_which_a_queue_was_empty_does_not_count_as_unserved(jobs):
    jobs.write(push(CELERY, b"1"))
    jobs.write(pop(CELERY))
    jobs.cluster.run_ms(5_000)

    jobs.write(push(CELERY, b"2"))

    [backlog] = jobs.queues().longest
    assert (backlog.last_served_ms, backlog.unserved_ms) == (about(5_000), about(0))


@pytest.mark.slow
def test_restarted_nodes_do_not_take_a_served_backlog_for_unserved(jobs):
    jobs.write(push(CELERY, b"1", b"2"))
    jobs.cluster.run_ms(10_000)
    jobs.write(pop(CELERY))
    fill(jobs.cluster, jobs.leader, 40)

    for name in jobs.cluster.names:
        assert jobs.queues().longest[0].last_served_ms is not None
        jobs.cluster.kill(name)
        jobs.cluster.start(name)
        jobs.protect("redis/15/")

    assert 0 < jobs.queues().longest[0].unserved_ms < 10_000


def test_served_keys_displace_only_the_keys_of_their_database():
    times = ServedTimes()
    times.record(CELERY, 1)
    for number in range(KEYS_MAX + 1):
        times.record(b"redis/1/%d" % number, 10 + number)

    assert list(map(times.time_of, (CELERY, b"redis/1/0", b"redis/1/1"))) == [1, None, 11]
    assert list(map(times.known_since, (CELERY, b"redis/1/0"))) == [0, 10]


def test_only_queues_have_the_metric_of_the_alert():
    longest = [
        CollectionLength(
            15, b"celery", "list", 410, waiting_workers=0, unserved_ms=700_000, needs_workers=True
        ),
        CollectionLength(15, b"schedule", "zset", 9, unserved_ms=800_000),
    ]

    text = exposition({}, longest=longest).decode()

    labels = '{database="15",key="celery",type="list"}'
    assert f"raftcache_backlog_waiting_workers{labels} 0.0" in text
    assert f"raftcache_backlog_unserved_seconds{labels} 700.0" in text
    assert text.count("raftcache_backlog_unserved_seconds{") == 1


@pytest.mark.parametrize(
    ("eviction", "has_room", "risk"),
    [
        ("none", False, ""),
        ("volatile-lru", True, ""),
        ("volatile-lfu", False, "the cache is nearly full"),
        ("allkeys-lru", True, "allkeys-lru can evict them"),
    ],
)
def test_the_jobs_of_a_known_library_cause_a_warning_only_if_they_can_be_evicted(
    jobs, eviction, has_room, risk
):
    jobs.write(push(b"redis/0/celery", bytes(10_000)))
    used = jobs.cluster.ask(jobs.leader, "status")["sizes"]["bytes"]
    least_room = math.ceil(used * 100 / NEARLY_FULL_PERCENT)
    jobs.configure(eviction=eviction, cache_bytes=least_room if has_room else least_room - 1)

    report = jobs.queues()

    assert report.unlisted_databases == [0]
    assert [risk in text and "outage" not in text for text in report.warnings] == [True] * bool(
        risk
    )


def test_protected_prefixes_end_the_warning_about_eviction(jobs):
    jobs.configure(eviction="allkeys-lru")
    jobs.write(push(b"redis/0/celery", b"job"))
    jobs.protect("redis/0/celery", "redis/0/_kombu.")
    assert jobs.queues().warnings

    jobs.protect("redis/0/celery", "redis/0/_kombu.", "redis/0/unacked")
    assert not jobs.queues().warnings


def test_only_other_libraries_cause_a_warning_about_outages(jobs):
    jobs.configure(eviction="none")
    jobs.write({"op": "set", "key": b"redis/2/stat:processed:2026-01-01", "value": b"0"})
    jobs.write(push(b"redis/4/taskiq", b"job"))
    idle = enumerate([b"huey.redis.shop", b"queue:default", b"queue:default"], start=1)
    jobs.report("first", *[(database, name, "list", 1) for database, name in idle])

    [warning] = jobs.queues().warnings

    assert re.findall(r"database (\d)[^;]*a short outage", warning) == ["3", "4"]
    assert warning.endswith("\n  never_evict: [3, 4, 15]")


def test_the_warning_has_the_line_that_ends_it(jobs):
    jobs.configure(eviction="allkeys-lru")
    jobs.write(push(CELERY, b"job"))
    assert jobs.queues().warnings == []

    jobs.write(push(b"redis/0/celery", b"job"))
    jobs.report("first", (2, b"mail", "list", 1))
    [warning] = jobs.queues().warnings
    assert re.match("database 0 holds jobs or results of Celery, .*; database 2 may hold", warning)
    assert warning.endswith("\n  never_evict: [0, 2, 15]")

    jobs.protect("redis/0/", "redis/2/", "redis/15/")
    assert jobs.queues().warnings == []


def test_the_warning_never_makes_a_cache_a_job_database(jobs):
    jobs.configure(eviction="allkeys-lru")
    jobs.write(push(b"redis/0/celery", b"job"))
    jobs.write({"op": "set", "key": b"redis/0/page", "value": bytes(20_000)})
    [warning] = jobs.queues().warnings
    assert "Move the jobs to database 15" in warning
    assert "never_evict: " not in warning

    jobs.write(push(b"redis/2/celery", b"job"))
    assert jobs.queues().warnings[0].endswith("\n  never_evict: [2, 15]")

    jobs.protect()
    jobs.write({"op": "set", "key": b"redis/15/page", "value": b"", "ttl_ms": 600_000})
    [warning] = jobs.queues().warnings
    assert "Move the jobs to database 14" in warning
    assert warning.endswith("\n  never_evict: [2, 14]")


@pytest.mark.parametrize("page", [b":1:page:%d", b"page:%d", b"views/%d"])
@pytest.mark.parametrize(
    ("job", "result"),
    [
        (push(b"redis/0/celery", b"job"), b"celery-task-meta-%d"),
        (push(b"redis/0/queue:mail", SIDEKIQ_JOB), b"stat:processed:%d"),
    ],
)
def test_the_first_search_tells_a_cache_from_many_keys_of_the_jobs(page, job, result):
    store = Store()
    store(job)
    for number in range(3_000):
        store(op="set", key=b"redis/0/" + result % number, value=b"1", ttl_ms=600_000)
    for number in range(10):
        assert not cache_databases.JobSearch().search(store.machine.keyspace, (), ())[0].has_cache
        store(op="set", key=b"redis/0/" + page % number, value=b"1", ttl_ms=600_000)
    assert cache_databases.JobSearch().search(store.machine.keyspace, (), ())[0].has_cache


@pytest.mark.parametrize(("system", "name", "key_type", "element"), JOB_KEYS)
@pytest.mark.parametrize("limit", ["SCANNED_KEYS", "EXAMINED_KEYS"])
def test_a_key_is_found_among_others_until_it_is_deleted(
    system, name, key_type, element, limit, monkeypatch
):
    monkeypatch.setattr(cache_databases, limit, 3)
    store = Store()
    search = cache_databases.JobSearch()
    for other, *content in CACHE_KEYS:
        if other != name:
            store(creation_of(b"redis/1/" + other, *content))

    def searches():
        return [search.search(store.machine.keyspace, (), ()) for _ in range(10)]

    store(creation_of(b"redis/1/" + name, key_type, element))
    needed = 5 if b"shop" in name[:5] else 0  # Only the scan finds a custom prefix.
    assert all(found == [UnprotectedJobs(1, [system])] for found in searches()[needed:])
    store(op="delete", key=b"redis/1/" + name)
    assert not any(searches())


@pytest.mark.parametrize(("system", "name", "key_type", "element"), JOB_KEYS)
def test_a_refusal_names_the_libraries_of_a_cache_database(system, name, key_type, element):
    store = Store()
    store(creation_of(b"redis/0/" + name, key_type, element))

    found = cache_databases.JobSearch().library_keys(store.machine.keyspace, 0, [])

    assert found == [(system, b"redis/0/" + name)]


def test_the_library_of_a_refused_write_is_looked_up_in_a_cache_database():
    store = Store()
    store(creation_of(b"redis/0/shop:mail:meta", "hash", b"opts.maxLenEvents"))
    log_line = CollectionWrite(b"redis/0/shop:mail:7:logs", "list", Push([b"line"]), quiet=False)

    found = cache_databases.JobSearch().library_keys(store.machine.keyspace, 0, [log_line])

    assert found == [("BullMQ", b"redis/0/shop:mail:meta")]


@pytest.mark.slow
def test_the_leader_counts_the_gateways_once_all_had_time_to_poll(jobs):
    def count(node=jobs.leader):
        return jobs.cluster.ask(node, "status")["redis_gateways"]

    assert count() is None
    jobs.cluster.run_ms(SETTLE_MS)
    assert count() == 0
    for gateway in ("first", "second"):
        assert jobs.cluster.ask(jobs.leader, "redis_subscriptions", gateway=gateway)["ok"]
    assert sorted(map(count, jobs.cluster.names), key=bool) == [None, None, 2]
    jobs.cluster.run_ms(SILENCE_MS + 1_000)
    assert count() == 0
