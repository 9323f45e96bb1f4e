"""A gateway counts the open connections that have asked a queue for a job."""

import asyncio

import pytest

from raftcache.gateway.redis.jobs.callers import Caller
from raftcache.gateway.redis.jobs.connected_workers import ConnectedWorkers, Source
from raftcache.job_systems.queues import REPORTED_BYTES_MAX
from raftcache.operations import REDIS_ENTRIES_MAX
from raftcache.store.collections.actions import Pop, Push


def new_caller():
    async def create():
        return Caller()

    return asyncio.run(create())


@pytest.mark.parametrize(
    ("size", "room"), [(16, REDIS_ENTRIES_MAX), (REPORTED_BYTES_MAX // 64, 64)]
)
def test_beyond_the_limits_the_count_is_unknown_until_the_client_leaves(size, room):
    workers, caller = ConnectedWorkers(), new_caller()
    for number in range(room):
        workers.note(caller, Source((b"redis/15/%d" % number).ljust(size), "list"))
    assert len(workers.count()) == room

    workers.note(caller, Source(b"redis/15/more", "list"))
    assert workers.count() is None

    caller.leave()
    assert workers.count() == []


@pytest.mark.parametrize(
    ("actions", "counts"), [([Pop(2)], [(15, b"a", "list", b"", 2)]), ([Pop(), Push([b"1"])], [])]
)
def test_merged_scripts_count_unless_a_producer_may_be_among_them(actions, counts):
    workers = ConnectedWorkers()
    write = {"op": "collection", "key": b"redis/15/a", "type": "list"}
    scripts = [(new_caller(), [name]) for name in (b"a", b"a", b"b")]

    workers.note_scripts(scripts, [{**write, "action": action} for action in actions])

    assert workers.count() == counts
