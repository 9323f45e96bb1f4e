"""Which keys belong to job systems."""

import pytest

from raftcache.common.formats.redis_databases import never_evict_line
from raftcache.job_systems.in_use import NAMESPACES_MAX, LibrariesInUse
from raftcache.job_systems.names import job_system_of
from raftcache.job_systems.queues import REPORTED_BYTES_MAX, limit_report, needs_workers
from raftcache.operations import REDIS_ENTRIES_MAX
from tests.support.job_keys import CACHE_KEYS, JOB_KEYS


@pytest.mark.parametrize(("system", "name", "key_type", "element"), JOB_KEYS)
def test_a_key_of_a_job_system_is_recognized_only_with_its_type(system, name, key_type, element):
    assert job_system_of(name, key_type, element) == system
    other_type = "hash" if system == "taskiq" else "stream"
    assert job_system_of(name, other_type, element) is None


@pytest.mark.parametrize(("name", "key_type", "element"), CACHE_KEYS)
def test_a_similar_key_of_a_cache_is_not_recognized(name, key_type, element):
    assert job_system_of(name, key_type, element) is None


def test_the_line_for_the_cluster_file_keeps_the_present_entries():
    line = never_evict_line([2, 0], ["redis/15/", "redis/2/", "user:"])

    assert line == 'never_evict: [0, 2, 15, "user:"]'


def test_only_keys_with_runnable_jobs_need_workers():
    queues = [b"celery", b"logs", b"queue:logs", b"rq:queue:active", b"bull:mail:wait"]
    others = [b"bull:mail:active", b"bull:mail:7:logs", b"7.reply.celery.pidbox"]
    others += [b"host:7:0123456789ab:rtt", b"saq:mail:active"]
    sorted_queues = [b"bull:mail:prioritized", b"huey.redis.shop"]
    sorted_others = [b"schedule", b"bull:mail:completed", b"unacked_index", b"huey.schedule.shop"]

    assert [name for name in queues + others if needs_workers(name, "list")] == queues
    assert all(needs_workers(name, "zset") for name in sorted_queues)
    assert not any(needs_workers(name, "zset") for name in sorted_others)


@pytest.mark.parametrize(("size", "kept"), [(1, REDIS_ENTRIES_MAX), (REPORTED_BYTES_MAX // 64, 64)])
def test_a_report_of_workers_is_bounded(size, kept):
    assert len(limit_report([(15, bytes(size), "list", 1)] * (kept + 1))) == kept


def test_a_library_with_too_many_namespaces_is_in_use_under_every_prefix():
    libraries = LibrariesInUse()
    for number in range(NAMESPACES_MAX):
        libraries.add("BullMQ", b"redis/15/shop%d:mail:marker" % number)
    assert libraries.at(b"redis/15/shop0:other:7:logs") == {"BullMQ"}
    assert not libraries.at(b"redis/15/shop:mail:7:logs")

    libraries.add("BullMQ", b"redis/15/last:mail:marker")

    assert libraries.at(b"redis/15/shop:mail:7:logs") == {"BullMQ"}
    assert libraries.at(b"redis/1/shop:mail:7:logs") == {"BullMQ"}
