"""The lag, the pending entries and the consumers of consumer groups, in reports and metrics."""

from random import Random

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftcache.common.formats.inspect_replies import GroupInfo
from raftcache.gateway.api.prometheus import NAMED_GROUPS, exposition
from raftcache.monitoring.inspection import topics
from raftcache.node.jobs import consumer_groups
from raftcache.store.apply import flushes
from raftcache.store.collections.actions import (
    Acknowledge,
    AddEntry,
    CreateGroup,
    Deliver,
    DestroyGroup,
)
from raftcache.store.collections.streams import pack_id
from raftcache.store.model import commands
from tests.raftcache.store.elements import Store, write
from tests.raftcache.store.snapshots import at
from tests.support.simulated_nodes import fill

from .job_cluster import Jobs, about
from .simulated import collect

ORDERS = b"redis/0/orders"


@pytest.fixture
def jobs():
    return Jobs()


def create(group, key=ORDERS):
    return write(key, "stream", CreateGroup(group, pack_id(0, 0), creates_stream=True))


def add(time_ms):
    return write(ORDERS, "stream", AddEntry(value=b"entry", time_ms=time_ms))


def deliver(group, consumer=b"first"):
    return write(ORDERS, "stream", Deliver(group, consumer, limit=1))


def unserved(jobs):
    return [group.unserved_ms for group in jobs.queues().groups]


def test_groups_of_any_database_are_reported_after_restarts(jobs):
    for request in (
        *map(add, range(1, 8)),
        create(b"billing"),
        create(b"mail", b"redis/15/empty"),
        create(b"outside", b"native"),
        *(deliver(b"billing", consumer) for consumer in (b"first", b"first", b"second")),
    ):
        jobs.write(request)
    fill(jobs.cluster, jobs.leader, 40)
    for name in jobs.cluster.names:
        jobs.cluster.kill(name)
        jobs.cluster.start(name)
    jobs.protect()

    assert [
        (row.database, row.name, row.group, row.waiting, row.pending, row.workers)
        for row in jobs.queues().table
    ] == [(0, b"orders", b"billing", 4, 3, 2), (15, b"empty", b"mail", 0, 0, 0)]


def test_neither_producers_nor_other_groups_serve_a_group(jobs):
    for request in (create(b"busy"), create(b"dead"), add(1_000)):
        jobs.write(request)
    jobs.cluster.run_ms(5_000)

    for request in (add(6_000), deliver(b"busy"), create(b"new")):
        jobs.write(request)

    assert unserved(jobs) == [about(0), about(5_000), about(0)]


def test_a_group_is_unserved_only_while_it_has_entries(jobs):
    for request in (create(b"billing"), add(1_000), deliver(b"billing")):
        jobs.write(request)
    jobs.cluster.run_ms(4_000)
    jobs.write(deliver(b"billing"))
    assert unserved(jobs) == [about(4_000)]

    jobs.write(write(ORDERS, "stream", Acknowledge(b"billing", [pack_id(1_000, 0)])))
    jobs.cluster.run_ms(4_000)
    assert unserved(jobs) == [0]

    jobs.write(add(9_000))
    [group] = jobs.queues().groups
    assert (group.last_served_ms, group.unserved_ms) == (about(4_000), about(0))


def test_a_report_is_bounded_and_says_when_it_is_incomplete(jobs, monkeypatch):
    monkeypatch.setattr(consumer_groups, "PAGE_GROUPS", 2)
    monkeypatch.setattr(topics, "GROUP_PAGES_MAX", 2)

    def listed(name=b""):
        report = collect(jobs.cluster, topics.queues(name))
        return len(report.groups), report.has_more_groups

    for number in range(4):
        jobs.write(create(b"a", b"redis/0/%d" % number))
    assert listed() == (4, False)
    jobs.write(create(b"a"))
    jobs.write(create(b"b"))
    assert (listed(), listed(b"orders")) == ((4, True), (2, False))
    jobs.write(create(b"c"))
    assert listed(b"orders") == (2, True)


@pytest.mark.parametrize("seed", range(3))
def test_the_index_of_streams_follows_every_change(seed, monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    random = Random(seed)
    store = Store()
    keyspace = store.machine.keyspace
    names = [b"redis/1/%d" % number for number in range(6)]

    def with_groups(get):
        return [key for key in names if get(key) and getattr(get(key).value, "groups", None)]

    for step in range(400):
        key, other = random.sample(names, 2)
        requests = [
            *[create(b"a", key)] * 4,
            write(key, "stream", DestroyGroup(b"a")),
            {"op": "copy", "key": key, "target": other},
            {"op": "expire", "key": key, "ttl_ms": 5},
            {"op": "set", "key": key, "value": b""},
            {"op": "batch", "ops": [{"op": "set", "key": key, "value": b""}] * 9},
            {"op": "delete", "key": key},
        ]
        store(random.choice(requests))
        store.wait(1)
        if step % 30 == 29:
            at(store.machine, store.now_ms, commands.Flush(b"redis/1/", b"redis/10", "bound"))

        page = consumer_groups.GroupReport(store.machine, store.now_ms).page(b"", b"")
        assert [b"redis/1/" + group.key for group in page["items"]] == with_groups(keyspace.get)
        assert list(keyspace.table.streams.ordered) == with_groups(keyspace.table.get)


def test_metrics_keep_the_longest_unserved_groups_and_their_names_as_text():
    groups = [GroupInfo(0, b"orders", b"%d" % number, 900, 0, 0) for number in range(NAMED_GROUPS)]
    groups.append(GroupInfo(3, b"\xff", b'a"}\n', 300, 7, 2, unserved_ms=95_000))

    families = text_string_to_metric_families(exposition({}, groups=groups).decode())

    samples = [sample for each in families for sample in each.samples if "group" in sample.labels]
    labels = {"database": "3", "key": "\\xff", "group": 'a"}\\n'}
    assert len(samples) == 4 * NAMED_GROUPS
    assert {sample.name: sample.value for sample in samples if sample.labels == labels} == {
        "raftcache_group_lag": 300,
        "raftcache_group_pending": 7,
        "raftcache_group_consumers": 2,
        "raftcache_group_unserved_seconds": 95,
    }
