"""The load of a consumer group lets its checker find seeded bugs in a real store."""

from contextlib import closing
from random import Random

import pytest

from orchestrator.verification.chaos.jobs.consumer_group import ConsumerGroup
from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from orchestrator.verification.checker.consumer_group import check_consumer_group
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named
from tests.support.redis_cluster import JOBS, Cluster
from tests.support.waiting import BOUND_S

VIOLATIONS = {
    "group: advances only to the first delivered entry": "a new entry was delivered twice",
    "group: records only the first delivered entry as pending": "a pending entry was lost",
    "group: counts an acknowledgement without storing it": "an acknowledgement was lost",
}


def violations_of_a_run():
    group, chance = ConsumerGroup(), Random(1)
    with Cluster() as cluster:
        address = f"127.0.0.1:{cluster.gateway.redis_port}"
        with closing(RedisConnection(address, BOUND_S, JOBS)) as connection:
            group.create(connection)
            for _ in range(10):
                group.add(connection)
                group.consume(connection, chance)
            group.drain(connection)
    return {sentence.partition(" (")[0] for sentence in check_consumer_group(group.history)}


def test_a_correct_store_has_no_violation():
    assert violations_of_a_run() == set()


@pytest.mark.parametrize(("name", "violation"), VIOLATIONS.items())
def test_a_seeded_bug_is_found(name, violation):
    with Planted(bug_named(name)):
        assert violation in violations_of_a_run()
