"""A dry run compares what Redis and the cluster may evict."""

import re
from typing import get_args

import pytest
import yaml

from orchestrator.admin.data.redis_copy.optional_commands import Check
from raftcache.settings import Eviction
from tests.support.waiting import wait_until
from tests.system.jobs.systems import SENDER, SYSTEMS, WORKERS, JobSystem

from ..servers import problems, running_redis
from .sites import (
    DAY,
    JOB,
    apply_suggestion,
    dry_run,
    limit_memory,
    pages,
    warning_about,
    write_shipped_file,
)

pytestmark = pytest.mark.processes

CLOSEST = {
    "noeviction": "none",
    "volatile-lru": "volatile-lru",
    "volatile-lfu": "volatile-lfu",
    "volatile-random": "volatile-lru",
    "volatile-ttl": "volatile-lru",
    "allkeys-lru": "allkeys-lru",
    "allkeys-lfu": "allkeys-lfu",
    "allkeys-random": "allkeys-lru",
}
EVICTABLE = {"none": set(), "volatile": {"lock"}, "allkeys": {"lock", "account"}}


def suggested_cache(report):
    return yaml.safe_load(report["cluster_yaml"])["cache"]


@pytest.mark.parametrize("max_bytes", ["100mb", 0])
@pytest.mark.parametrize("policy", CLOSEST)
def test_each_policy_is_carried_over_and_each_difference_is_named(source, policy, max_bytes):
    limit_memory(source, policy, max_bytes)
    source.run(f"SET lock 1 EX {DAY}", "SET account 1")
    closest = CLOSEST[policy] if max_bytes else "none"
    has_no_equal = bool(max_bytes) and policy.endswith(("random", "ttl"))
    for present in get_args(Eviction):
        write_shipped_file(eviction=present)
        report = dry_run(source.url)
        assert suggested_cache(report)["eviction"] == closest
        assert len(report["warnings"]) == (present != closest) + has_no_equal
        before, after = (EVICTABLE[name.partition("-")[0]] for name in (closest, present))
        if before != after:
            words = "could lose" if after > before else "would keep"
            assert f"{words} {len(before ^ after)} key" in warning_about(report, words)
    apply_suggestion(source.url)
    report = dry_run(source.url)
    assert (report["changed_settings"], len(report["warnings"])) == ([], has_no_equal)


@pytest.mark.parametrize("policy", CLOSEST)
def test_the_policy_stays_if_all_keys_go_to_job_databases(source, policy):
    limit_memory(source, policy)
    source.run(("RPUSH", "queue:mail", JOB), f"SET stat:processed:2026-01-01 1 EX {DAY}")
    report = dry_run(source.url, "--map-db", "0:15")
    assert (report["changed_settings"], report["warnings"]) == ([], [])


def test_protected_keys_are_not_counted_as_evictable(source):
    source.run("MSET a~pinned 1 session:1 1", f"SET b~pinned 1 EX {DAY}")
    write_shipped_file(eviction="allkeys-lru", never_evict='["redis/0/session:"]')
    assert "1 key (" in (warning := warning_about(dry_run(source.url), "could lose"))
    assert "b~pinned" in warning
    limit_memory(source, "allkeys-lru")
    assert "has 2 keys" in warning_about(dry_run(source.url), "never evicts")


def test_a_cache_that_redis_has_had_to_evict_is_a_problem_until_it_is_evictable(source):
    limit_memory(source, "allkeys-lru", "3mb")
    for page in pages(150):
        source.run(page)
    write_shipped_file()
    assert problems(dry_run(source.url, code=1)) == {"cannot_evict": ["cache.eviction"]}
    apply_suggestion(source.url)
    assert dry_run(source.url)["warnings"] == []


@pytest.mark.parametrize(("denied", "policy"), [("-info", "allkeys-lfu"), ("-info -config", None)])
def test_an_unknown_policy_is_never_taken_for_a_match(source, denied, policy):
    limit_memory(source, "allkeys-lfu")
    source.run(f"SET lock 1 EX {DAY}", f"ACL SETUSER reader reset on >pw ~* +@all {denied}")
    report = dry_run(source.url.replace("//", "//reader:pw@"))
    assert report["maxmemory_policy"] == policy
    assert suggested_cache(report)["eviction"] == (policy or "volatile-lru")
    assert (str(Check.EVICTION_POLICY) in report["unchecked"]) == (policy is None)
    assert warning_about(report, "would keep" if policy else "could lose 1 key")


def test_the_policy_of_a_replica_is_not_taken_for_that_of_its_master(source, tmp_path):
    options = "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"
    source.run("CONFIG SET repl-diskless-sync-delay 0")
    with running_redis(tmp_path, *options, "--replicaof", "127.0.0.1", str(source.port)) as replica:
        wait_until(lambda: b"master_link_status:up" in replica.ask("INFO", "replication"))
        report = dry_run(replica.url)
    assert report["changed_settings"] == []
    assert any("policy of the master" in text for text in report["unchecked"])


@pytest.mark.parametrize("system", SYSTEMS)
def test_real_job_systems_cause_a_warning_only_beside_a_cache(source, system, tmp_path):
    limit_memory(source, "allkeys-lru")
    with JobSystem(system, tmp_path) as jobs:
        jobs.start(SENDER, source.url)
        jobs.start(WORKERS[0], source.url)
        for _ in range(20):
            jobs.send()
        wait_until(lambda: jobs.count_runs() == 20, "the jobs have run")
    with JobSystem(system, tmp_path) as jobs:
        jobs.start(SENDER, source.url)
        jobs.send()
        wait_until(lambda: len(jobs.accepted()) == 21, "a job waits")
    for _ in range(3_000):
        source.run("GET page")
    assert dry_run(source.url, "--map-db", "0:15")["warnings"] == []
    source.run(*pages(12))
    assert "12 keys" in warning_about(dry_run(source.url, "--map-db", "0:15"), "both jobs and")


@pytest.mark.parametrize(
    ("keys", "prefix"),
    [
        ([("RPUSH", "shop:queue:mail", JOB)], "shop:retry"),
        (["SET stat:processed:2026-01-01 1"], "queue:"),
        (["SET shop:mail:stalled-check 1", "HSET shop:mail:7 data 1"], "shop:mail:"),
        (["ZADD shop:__heartbeats__ 1 worker"], "shop:"),
        ([("SADD", "_kombu.binding.mail", "mail\x06\x16\x06\x16letters")], "letters"),
    ],
)
def test_jobs_beside_a_cache_are_protected_by_their_own_prefixes(source, keys, prefix):
    limit_memory(source, "allkeys-lru")
    source.run(*keys, *pages(3))
    never_evict = suggested_cache(dry_run(source.url))["never_evict"]
    assert f"redis/0/{prefix}" in never_evict
    assert 0 not in never_evict


@pytest.mark.parametrize("queues", [["{shop}:mail"], [f"shop:{n}:mail" for n in range(70)]])
def test_prefixes_that_the_setting_refuses_are_not_suggested(source, queues):
    limit_memory(source, "allkeys-lru")
    source.run(*(f"SET {queue}:stalled-check 1" for queue in queues), *pages(3))
    write_shipped_file()
    apply_suggestion(source.url)
    assert "Jobs can be evicted" in warning_about(dry_run(source.url), "both jobs and")


@pytest.mark.parametrize(
    ("queue", "eviction", "dangers"),
    [
        ("queue:mail", "none", []),
        ("queue:mail", "volatile-lru", ["an eviction"]),
        ("taskiq", "none", ["a short outage"]),
    ],
)
def test_jobs_in_a_cache_database_are_warned_only_of_what_can_lose_them(
    source, queue, eviction, dangers
):
    source.run(("RPUSH", queue, JOB))
    write_shipped_file(eviction=eviction)
    assert re.findall("so (.*) can lose jobs", "".join(dry_run(source.url)["warnings"])) == dangers


def test_protected_prefixes_end_the_warning_about_jobs_beside_a_cache(source):
    limit_memory(source, "allkeys-lru")
    source.run(("RPUSH", "queue:mail", JOB), *pages(3))
    write_shipped_file()
    assert "outage" not in warning_about(dry_run(source.url), "both jobs and")
    apply_suggestion(source.url)
    assert dry_run(source.url)["warnings"] == []


def test_an_unknown_policy_may_evict_keys_without_a_time_to_live(source):
    source.run(*pages(3), "ACL SETUSER reader reset on >pw ~* +@read +select")
    url = source.url.replace("//", "//reader:pw@")
    assert "3 keys" in warning_about(dry_run(url), "allkeys-lru")
    source.run(("RPUSH", "queue:mail", JOB))
    assert "3 keys" in warning_about(dry_run(url, "--map-db", "0:15"), "both jobs and")


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_a_cache_beside_an_unknown_job_system_is_noticed(source, policy):
    limit_memory(source, policy)
    source.run("ZADD arq:queue 1 job", *pages(3, "EX", DAY))
    warning = warning_about(dry_run(source.url, "--map-db", "0:15"), "never evicts")
    assert "are beside jobs, move the cache and its keys to another database" in warning
