"""The number of jobs, and the longest lists and sorted sets in job databases."""

from random import Random

import msgspec
import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftcache.common.formats.job_keys import CLAIMS, DATA, JOBS, encode_state, job_key
from raftcache.gateway.api.prometheus import NAMED_COLLECTIONS, exposition
from raftcache.monitoring.inspection import topics
from raftcache.node import inspection as pages
from raftcache.node.memory import evictable_keys
from raftcache.status import CollectionLength, JobCollections, JobCounts, Status
from raftcache.store.apply import flushes
from raftcache.store.collections.actions import Put
from raftcache.store.model import commands
from tests.raftcache.store.elements import Store, add_scores, pop, push, write
from tests.raftcache.store.snapshots import at
from tests.support.simulated_nodes import SNAPPY, fill, ready

from .simulated import collect

PREFIXES = (b"redis/1/", b"redis/15/")


def hold_jobs(cluster, *prefixes):
    for process in cluster.running:
        process.server.limits = msgspec.structs.replace(process.server.limits, never_evict=prefixes)


def statuses(cluster):
    return [Status.of(cluster.ask(name, "status")) for name in cluster.names]


def test_all_nodes_report_only_lists_and_sorted_sets_of_the_databases_for_jobs(monkeypatch):
    monkeypatch.setattr(pages, "LONGEST_COLLECTIONS", 2)
    monkeypatch.setattr(evictable_keys, "COUNTED_KEYS", 1)
    cluster, leader, _ = ready(SNAPPY)
    for request in (
        *(push(b"redis/15/list%d" % length, *[b"job"] * length) for length in (1, 5, 3)),
        add_scores(b"redis/15/\xff", {b"a": 1, b"b": 2}),
        write(b"redis/15/job", "hash", Put([b"a"], [b"1"])),
        push(b"redis/1/cache", *[b"x"] * 9),
        push(b"other/jobs", *[b"x"] * 9),
    ):
        assert cluster.ask(leader, **request)["ok"]
    assert collect(cluster, topics.queues()).longest == []
    fill(cluster, leader, 40)
    cluster.kill(leader)
    cluster.start(leader)

    hold_jobs(cluster, "redis/15/", "other/")
    cluster.run_ms(3_000)

    totals = [JobCollections(15, "list", 9, 5), JobCollections(15, "zset", 2, 2)]
    assert [status.jobs.collections for status in statuses(cluster)] == [totals] * 3
    longest = collect(cluster, topics.queues()).longest
    assert [(item.database, item.key, item.type, item.length) for item in longest] == [
        (15, b"list5", "list", 5),
        (15, b"list3", "list", 3),
        (15, b"\xff", "zset", 2),
    ]
    assert collect(cluster, topics.queues(b"list1")).longest[-1].key == b"list1"
    assert "list5" not in repr(statuses(cluster))


def test_the_backlog_is_unknown_until_all_keys_are_counted(monkeypatch):
    monkeypatch.setattr(evictable_keys, "COUNTED_KEYS", 0)
    cluster, leader, _ = ready()
    cluster.ask(leader, **push(b"redis/15/celery", b"job"))

    hold_jobs(cluster, "redis/15/")

    assert collect(cluster, topics.queues()).longest is None


@pytest.mark.parametrize("seed", range(5))
def test_lengths_follow_every_change_while_the_keys_are_counted(seed, monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    random = Random(seed)
    store = Store()
    table = store.machine.keyspace.table
    names = [prefix + end for prefix in PREFIXES for end in (b"", b"a", b"b", b"c~pinned")]
    checks = 0

    for step in range(400):
        key, other = random.sample(names, 2)
        requests = [
            push(key, b"1", b"2"),
            add_scores(key, {b"%d" % step: step}),
            pop(key),
            pop(key, target=other, left=True),
            {"op": "copy", "key": key, "target": other},
            {"op": "expire", "key": key, "ttl_ms": 5},
            {"op": "batch", "ops": [{"op": "set", "key": key, "value": b""}] * 9},
            {"op": "delete", "key": key},
        ]
        store(random.choices(requests, [6, 4, 1, 1, 1, 1, 1, 2])[0])
        store.wait(1)
        if step % 70 == 69:
            at(store.machine, store.now_ms, commands.Flush(b"redis/1/", b"redis/10", "bound"))
        prefixes = PREFIXES[: 1 + step // 20 % 2]
        table.protect(prefixes, 2)

        if backlog := table.backlog(prefixes):
            checks += 1
            stats = {key: store(op="stat", key=key) for key in names if key.startswith(prefixes)}
            expected = {key: stat["length"] for key, stat in stats.items() if stat.get("length")}
            found = list(backlog.longest(100))
            assert {b"redis/%d/%b" % (it.database, it.key): it.length for it in found} == expected
            assert sum(totals.elements for totals in backlog.totals()) == sum(expected.values())
    assert checks > 50


@pytest.mark.parametrize("seed", range(5))
def test_the_totals_of_jobs_follow_every_change(seed):
    random = Random(seed)
    store = Store()
    keyspace = store.machine.keyspace
    session = store.open_session()
    jobs = [(queue, job) for queue in (b"queue/a/", b"app:queue/b/") for job in (1, 2, 3)]

    def state_of(data, state, claim):
        if not store.exists(state):
            return "failed" if store.exists(data) else "gone"
        if store.exists(claim):
            return "claimed"
        return "delayed" if due_ms[state] > keyspace.time_ms else "waiting"

    due_ms = {}
    for _ in range(300):
        queue, job = random.choice(jobs)
        data, state, claim = (job_key(queue, folder, job) for folder in (DATA, JOBS, CLAIMS))
        match random.randrange(5):
            case 0 | 1:
                due_ms[state] = random.choice([0, store.now_ms // 10 * 10 + 20])
                values = {data: b"job", state: encode_state(0, due_ms[state])}
                store(
                    op="batch", ops=[{"op": "set", "key": k, "value": v} for k, v in values.items()]
                )
            case 2:
                store(op="claim_job", prefix=queue, token=b"t", max_attempts=9, session=session)
            case _:
                gone = random.choice([[claim], [claim, state], [claim, state, data]])
                store(op="txn", then=[{"op": "delete", "key": key} for key in gone])
        store.wait(2)

        states = [
            state_of(*(job_key(queue, folder, job) for folder in (DATA, JOBS, CLAIMS)))
            for queue, job in jobs
        ]
        counts = map(states.count, ("waiting", "delayed", "claimed", "failed"))
        assert keyspace.jobs.totals(keyspace.time_ms) == JobCounts(*counts)


def test_metrics_have_a_bounded_number_of_names_and_keep_them_as_text():
    odd = b'a"} 1\n\\{\xff'
    keys = [odd, b"x" * 300, b"x" * 301, *(b"%d" % number for number in range(50))]
    longest = [CollectionLength(15, key, "list", 99 - at) for at, key in enumerate(keys)]
    status = Status(jobs=JobCounts(failed=17, collections=[JobCollections(15, "list", 500, 99)]))

    text = exposition({"n1": status, "n2": Status()}, longest=longest).decode()

    samples = {family.name: family.samples for family in text_string_to_metric_families(text)}
    named = {sample.labels["key"]: sample.value for sample in samples["raftcache_backlog_length"]}
    assert len(named) == NAMED_COLLECTIONS - 1
    assert (named['a"} 1\\n\\{\\xff'], named["x" * 200]) == (99, 98)
    assert 'raftcache_jobs{node="n1",state="failed"} 17.0' in text
    assert 'raftcache_backlog_longest{database="15",node="n1",type="list"} 99.0' in text
    assert [sample.value for sample in samples["raftcache_backlog_elements"]] == [500]
