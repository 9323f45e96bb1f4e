"""Which keys belong to job systems."""

import pytest

from raftcache.common.job_systems import job_system_of
from raftcache.common.redis_databases import never_evict_line
from tests.support.job_keys import CACHE_KEYS, JOB_KEYS


@pytest.mark.parametrize(("system", "name", "key_type", "element"), JOB_KEYS)
def test_a_key_of_a_job_system_is_recognized_only_with_its_type(system, name, key_type, element):
    assert job_system_of(name, key_type, element) == system
    assert job_system_of(name, "stream", element) is None


@pytest.mark.parametrize(("name", "key_type", "element"), CACHE_KEYS)
def test_a_similar_key_of_a_cache_is_not_recognized(name, key_type, element):
    assert job_system_of(name, key_type, element) is None


def test_the_line_for_the_cluster_file_keeps_the_present_entries():
    line = never_evict_line([2, 0], ["redis/15/", "redis/2/", "user:"])

    assert line == 'never_evict: [0, 2, 15, "user:"]'
