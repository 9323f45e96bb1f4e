"""What `inspect` finds out about memory and queues."""

import itertools

import msgspec
import pytest

from raftcache.common.formats.inspect_replies import FailureReason
from raftcache.common.formats.job_keys import COUNTER, DATA, ERRORS, JOBS, encode_state, job_key
from raftcache.errors import Unreachable
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.steps import as_json
from raftcache.node import inspection as pages
from raftcache.store.state.history import RevisionTimes
from tests.support.simulated_nodes import SNAPPY, fill, isolate, ready

from .simulated import collect, store

MAIL = b"queue/mail/"


def jobs(ids, *, due_ms=0, error=None, failed=False, queue=MAIL):
    keys = {queue + COUNTER: b"99"}
    for job in ids:
        keys[job_key(queue, DATA, job)] = b"job"
        if not failed:
            keys[job_key(queue, JOBS, job)] = encode_state(0, due_ms)
        if error:
            keys[job_key(queue, ERRORS, job)] = error
    return keys


@pytest.mark.parametrize("eviction", ["volatile-lru", "allkeys-lfu", "none"])
def test_memory_adds_up_to_what_the_quota_counts(eviction):
    cluster, leader, _ = ready()
    for process in cluster.running:
        process.server.limits = msgspec.structs.replace(process.server.limits, eviction=eviction)
    session = cluster.ask(leader, "session_open", ttl_ms=60_000)["session"]
    store(cluster, leader, {b"a/1": b"x" * 5_000, b"a/2~pinned": b"", b"\xff\xff": b"1"})
    store(cluster, leader, {b"b:1": b"x", b"b:2~pinned": b"x"}, ttl_ms=60_000)
    store(cluster, leader, {b"c/1": b"x", b"c/2~pinned": b""}, bind=True, session=session)

    report = collect(cluster, topics.memory())

    sizes = cluster.ask(leader, "status")["sizes"]
    assert (report.total.keys, report.keys_expected) == (7, 7)
    assert report.total.size_bytes == report.used_bytes == sizes["bytes"]
    assert report.total.evictable_bytes == sizes["evictable_bytes"]
    assert (
        report.total.pinned_bytes
        == cluster.process(leader).server.store.keyspace.table.pinned_bytes
    )
    by_prefix = {folder.prefix: folder for folder in report.folders}
    assert list(by_prefix) == [b"a/", b"c/", b"b:"]
    assert report.total.expiring_bytes == by_prefix[b"b:"].size_bytes
    assert report.total.bound_bytes == by_prefix[b"c/"].size_bytes
    assert (report.largest[0].key, report.direct.keys) == (b"a/1", 1)
    assert {"b64": "//8="} in [one["key"] for one in as_json(report)["largest"]]


@pytest.mark.parametrize("page_keys", [1, 2, 3, 8, 9, 1_000])
def test_the_report_does_not_depend_on_where_pages_end(monkeypatch, page_keys):
    monkeypatch.setattr(pages, "PAGE_KEYS", page_keys)
    cluster, leader, _ = ready()
    keys = [b"p/", b"p/a/x/1", b"p/a/x/2", b"p/a/y/1", b"p/ab:c:1", b"p/ab:c:2", b"p/k", b"p/z/1"]
    store(cluster, leader, dict.fromkeys([b"o", *keys, b"p0"], b"secret"))
    progress, asked = [], []

    steps = topics.memory(b"p/", lambda so_far: progress.append(so_far.total.keys), limit=2)
    report = collect(cluster, steps, asked=asked)

    assert [(one.prefix, one.keys) for one in report.folders] == [(b"p/a/", 3), (b"p/ab:c:", 2)]
    assert (report.other_folders, report.other.keys, report.direct.keys) == (1, 1, 2)
    assert progress[0] == min(8, page_keys)
    assert progress[-1] == report.keys_expected == len(report.largest) == 8
    assert b"secret" not in msgspec.msgpack.encode(asked)


@pytest.mark.parametrize("page_keys", [1, 13, 1_000])
def test_the_keys_of_a_queue_are_one_large_key(monkeypatch, page_keys):
    monkeypatch.setattr(pages, "PAGE_KEYS", page_keys)
    cluster, leader, _ = ready()
    store(cluster, leader, jobs(range(1, 30), error=b"no"))
    store(
        cluster,
        leader,
        {b"%b%d" % (start, n): bytes(900) for start in (b"a", b"z") for n in range(12)},
    )

    report = collect(cluster, topics.memory())

    queue, *others = report.largest
    (folder,) = report.folders
    assert (queue.key, queue.queue.name, queue.size_bytes) == (MAIL, b"mail", folder.size_bytes)
    assert [item.queue for item in others] == [None] * 9
    assert not any(item.queue for item in collect(cluster, topics.memory(MAIL)).largest)


def test_a_follower_is_read_and_its_keys_do_not_count_as_used():
    cluster, leader, followers = ready()
    store(cluster, leader, {b"a": b"1"})
    cluster.run_until(cluster.is_settled)

    assert collect(cluster, topics.memory()).node in followers
    assert [cluster.ask(node, "status")["counts"]["hits"] for node in cluster.names] == [0, 0, 0]


def test_nodes_that_are_behind_or_refuse_are_passed_over():
    cluster, leader, (behind, busy) = ready()
    isolate(cluster, behind)
    store(cluster, leader, {b"a": b"1"})

    report = collect(cluster, topics.memory(), refusing=[busy])

    assert (report.node, report.total.keys) == (leader, 1)
    with pytest.raises(Unreachable, match="n1 has refused: busy"):
        collect(cluster, topics.memory(), refusing=cluster.names)
    for node in cluster.names:
        cluster.kill(node)
    with pytest.raises(Unreachable, match="n1 does not answer"):
        collect(cluster, topics.queues())


def test_a_scan_continues_although_every_other_reply_is_lost(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_KEYS", 1)
    cluster, leader, followers = ready()
    store(cluster, leader, dict.fromkeys([b"a/1", b"a/2", b"a/3"], b""))
    for node in followers:
        cluster.kill(node)
    ask, losses = cluster.ask, itertools.cycle([False, True])
    monkeypatch.setattr(
        cluster, "ask", lambda node, **fields: None if next(losses) else ask(node, **fields)
    )

    assert collect(cluster, topics.memory()).total.keys == 3


@pytest.mark.parametrize("page_keys", [1, 1_000])
def test_queues_of_all_namespaces_have_their_states_and_reasons(monkeypatch, page_keys):
    monkeypatch.setattr(pages, "PAGE_KEYS", page_keys)
    cluster, leader, _ = ready()
    session = cluster.ask(leader, "session_open", ttl_ms=60_000)["session"]
    store(cluster, leader, jobs([1, 2], failed=True, error=b"KeyError") | jobs([3], failed=True))
    store(cluster, leader, jobs([4, 5, 6, 7]) | jobs([8, 9], due_ms=10**9, error=b"KeyError"))
    store(cluster, leader, jobs([], queue=b"app:queue//a%2Fb/") | {b"blast~pinned": b""})
    claim = {"prefix": MAIL, "token": b"t", "max_attempts": 5, "session": session, "seq": 1}
    assert cluster.ask(leader, "claim_job", **claim)["job"] == 4

    empty, mail = collect(cluster, topics.queues()).queues

    assert (empty.namespace, empty.name, empty.waiting) == (b"app:", b"a/b", 0)
    assert (mail.waiting, mail.delayed, mail.claimed, mail.failed) == (3, 2, 1, 3)
    assert mail.reasons == [FailureReason("KeyError", 2, 2), FailureReason(None, 1)]
    cluster.ask(leader, "delete_range", prefix=MAIL)
    assert collect(cluster, topics.queues()).queues == [empty]


@pytest.mark.slow
def test_the_ages_of_jobs_and_sessions_survive_snapshots_and_restarts():
    cluster, leader, _ = ready(profile=SNAPPY)
    cluster.run_ms(3_000)
    cluster.ask(leader, "session_open", ttl_ms=60_000, client="web:1")
    store(cluster, leader, jobs([1]))
    cluster.run_ms(5_000)
    store(cluster, leader, jobs([2]))
    fill(cluster, leader, 40)
    for node in cluster.names:
        cluster.kill(node)
        cluster.start(node)
    cluster.elect()
    cluster.run_until(cluster.is_settled)

    (mail,) = collect(cluster, topics.queues()).queues
    (session,) = collect(cluster, topics.clients()).sessions

    assert all(one.server.raft.state.log.base_index > 10 for one in cluster.running)
    assert 5_000 <= mail.oldest_ms < 8_000
    assert (session.client, 5_000 <= session.age_ms < 8_000) == ("web:1", True)


@pytest.mark.slow
@pytest.mark.parametrize("position", range(3))
def test_ages_are_not_taken_from_a_node_that_is_cut_off(position):
    cluster, leader, _ = ready()
    store(cluster, leader, jobs([1]))
    cluster.run_until(cluster.is_settled)
    isolate(cluster, cluster.names[position])
    cluster.run_ms(20_000)

    (mail,) = collect(cluster, topics.queues()).queues

    assert 18_000 <= mail.oldest_ms < 22_000


def test_the_times_of_revisions_are_few_and_close_to_the_truth():
    times, count, step_ms = RevisionTimes(), 2_000, 1_000
    for rev in range(1, count + 1):
        times.add(rev, rev * step_ms)

    assert len(times.points) < 150
    assert times.time_of(0) is None
    for rev in range(1, count + 1):
        assert 0 <= rev * step_ms - times.time_of(rev) <= (count - rev) * step_ms // 16
