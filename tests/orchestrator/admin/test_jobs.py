"""`export` and `import` of work queues, between two nodes in this process."""

import io
from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.admin.data import importer as importer_module
from orchestrator.admin.data.client import OneShotClient
from orchestrator.admin.data.exporter import Exporter
from orchestrator.admin.data.files.reader import FORMATS, read_rows
from orchestrator.admin.data.files.rows import BadLine, Row
from orchestrator.admin.data.importer import Importer
from orchestrator.admin.data.queues import QueueAdmin
from orchestrator.errors import CheckFailed, UsageError
from orchestrator.progress import ProgressNotes
from raftcache.client import Client
from raftcache.client.recipes import QueueStats
from raftcache.client.requests import specs
from raftcache.common.formats.job_keys import DATA, ERRORS, JOBS, encode_state, job_key, parse_state
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .scripted import state_of

MAIL = b"queue/mail/"
COUNTER = MAIL + b"last~pinned"
HOUR_MS = 3_600_000


@pytest.fixture
def start(stack):
    def start(**settings):
        node = stack.enter_context(MemoryNode(**settings))
        cache = stack.enter_context(Client([node.endpoint], timeout=BOUND_S, session_ttl=600))
        state = state_of([node])
        state.cluster_id = cache.status()["cluster_id"]
        tool = OneShotClient(state, seconds=BOUND_S)
        stack.callback(tool.close)
        return SimpleNamespace(node=node, cache=cache, tool=tool, mail=cache.queue("mail"))

    return start


def pages_of(cluster, prefix=b""):
    return Exporter(cluster.tool, prefix, ProgressNotes()).pages()


def exported(cluster, prefix=b""):
    return [row for page in pages_of(cluster, prefix) for row in page]


def checked(cluster, rows):
    importer = Importer(cluster.tool, lambda: rows, ProgressNotes())
    importer.check()
    return importer


def drained(queue):
    values = []
    while job := queue.get(timeout=0):
        values.append(job.value)
        job.ack()
    return values


def earlier_export(jobs):
    """Return a queue as earlier releases export it, in the order of its keys."""
    ids = range(1, jobs + 1)
    return [
        *(Row(job_key(MAIL, DATA, one), b"%d" % one) for one in ids),
        Row(COUNTER, b"%d" % jobs),
        *(Row(job_key(MAIL, JOBS, one), b"000000") for one in ids),
    ]


def interrupt(cluster, rows, written):
    """Import the first ``written`` rows."""

    def read():
        yield from rows[: written + 1]
        raise KeyboardInterrupt

    importer = checked(cluster, rows)
    importer._read, importer._batch_keys = read, 1
    with suppress(KeyboardInterrupt):
        importer.write()
    assert importer.written == written


@pytest.mark.parametrize(
    ("namespace", "name", "prefix", "kind"),
    [
        ("", "mail", b"", "jsonl"),
        ("shop", "a/b", b"shopqueue/", "csv"),
        ("queue/mail/", "mail", MAIL + MAIL, "csv"),
    ],
)
def test_jobs_in_every_state_are_kept(start, namespace, name, prefix, kind):
    source, target = start(), start()
    queue, copy = (
        (one.cache.namespace(namespace) if namespace else one.cache).queue(name, max_attempts=1)
        for one in (source, target)
    )
    queue.put_many([b"failed", b"claimed", b"done", b"waiting"])
    with suppress(ValueError), queue.get():
        raise ValueError("the reason")
    queue.get()
    queue.get().ack()
    queue.put(b"delayed", delay=HOUR_MS / 1_000)
    file = io.BytesIO(FORMATS[kind].HEADER + FORMATS[kind].encode(exported(source, prefix)))

    checked(target, list(read_rows(file, kind=None, encoding=None))).write()

    unbound = [item.key for item in source.cache.items() if not item.session]
    assert list(target.cache.keys()) == unbound
    assert copy.put(b"later") == 6
    assert drained(copy) == [b"claimed", b"waiting", b"later"]
    [failed] = copy.failed()
    assert (failed.id, failed.value, "the reason" in failed.error) == (1, b"failed", True)


@pytest.mark.parametrize("batch_keys", [1, 3])
def test_the_rest_of_a_delay_counts_from_the_import(start, monkeypatch, batch_keys):
    source, target = start(), start()
    monkeypatch.setattr(importer_module, "TRANSACTION_OPS_MAX", batch_keys)
    target.node.edit = lambda _request, reply: reply | {"time_ms": 3 * HOUR_MS}
    source.mail.put(b"", delay=HOUR_MS / 1_000)

    rows = exported(source)
    checked(target, rows).write()

    _, delay_ms = parse_state(rows[1].value)
    assert HOUR_MS / 2 < delay_ms <= HOUR_MS
    assert parse_state(target.cache.get(rows[1].key)) == (0, 3 * HOUR_MS + delay_ms)


@pytest.mark.parametrize("jobs", [1, 3])
def test_the_delays_in_an_earlier_export_are_times_of_another_cluster_and_are_ignored(start, jobs):
    target, rows = start(), earlier_export(jobs)
    rows[jobs + 1 :] = [Row(row.key, encode_state(0, 900 * HOUR_MS)) for row in rows[jobs + 1 :]]

    checked(target, rows).write()

    assert len(drained(target.mail)) == jobs


@pytest.mark.slow
@pytest.mark.parametrize("after", range(1, 9))
def test_a_queue_in_use_gets_no_failed_jobs_and_needs_no_history(start, monkeypatch, after):
    monkeypatch.setattr(specs, "PAGE_LIMIT", 3)
    source, target = start(), start()
    source.mail.put_many(b"%d" % number for number in range(1, 8))
    send, sent = source.tool.send, []

    def send_and_work(spec, timeout=None):
        sent.append(spec)
        reply = send(spec, timeout)
        if len(sent) == after:
            source.mail.put_many([b"8", b"9"])
            for _ in range(4):
                source.mail.get().ack()
        return reply

    source.tool.send = send_and_work
    checked(target, exported(source)).write()

    assert len(sent) >= after
    assert "at_rev" not in repr([spec.fields for spec in sent])
    assert target.mail.stats().failed == 0
    assert {b"5", b"6", b"7"} <= set(drained(target.mail))
    assert target.mail.stats() == QueueStats(0, 0, 0)


@pytest.mark.slow
def test_jobs_are_complete_if_their_errors_do_not_fit_in_a_page(start):
    source = start()
    rows = earlier_export(1_000)
    rows += [Row(job_key(MAIL, ERRORS, one), b"e" * 1_024) for one in range(1, 1_001)]
    checked(source, rows).write()

    assert sorted(exported(source)) == sorted(rows)


def test_a_queue_that_is_deleted_during_the_export_can_be_imported(start, monkeypatch):
    monkeypatch.setattr(specs, "PAGE_LIMIT", 2)
    source, target = start(), start()
    source.mail.put_many([b"1", b"2", b"3"])
    pages = pages_of(source)
    rows = next(pages)
    source.cache.delete_range("")

    checked(target, rows + [row for page in pages for row in page]).write()

    assert drained(target.mail) == [b"1", b"2"]


@pytest.mark.parametrize(
    "key", [MAIL + b"notes~pinned", MAIL + b"data/1", job_key(MAIL + b"a/", JOBS, 1), COUNTER[6:]]
)
def test_keys_that_only_resemble_those_of_a_queue_are_ordinary(start, key):
    cluster, rows = start(), [Row(key, b"v")]

    for _ in range(2):
        checked(cluster, rows).write()

    assert exported(cluster) == rows


def test_an_earlier_export_gets_a_counter_above_all_its_jobs(start):
    target, rows = start(), earlier_export(2)
    rows[2:4] = Row(COUNTER, b"1"), Row(rows[3].key, b"0")  # as a spreadsheet saves it

    checked(target, rows).write()

    assert (target.mail.put(b"3"), drained(target.mail)) == (3, [b"1", b"2", b"3"])


@pytest.mark.parametrize("key", [COUNTER, job_key(MAIL, DATA, 7)])
def test_a_queue_that_exists_is_refused(start, key):
    target = start()
    target.cache.set(key, b"7")

    with pytest.raises(UsageError, match="has the queue queue/mail/ already") as caught:
        checked(target, earlier_export(1))
    assert "--skip-queues" in caught.value.hint


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ([Row(b"a", b""), *earlier_export(2)[:2]], "cut off"),
        (earlier_export(1)[::2], "cut off"),
        ([Row(COUNTER, b"x")], "not a number"),
    ],
)
def test_a_queue_that_is_cut_off_or_has_a_wrong_counter_is_refused(start, rows, message):
    with pytest.raises(BadLine, match=message):
        checked(start(), rows)


@pytest.mark.parametrize(
    "rows",
    [earlier_export(2)[:2], earlier_export(2)[3:], [*earlier_export(2)[:2], Row(b"z", b"")]],
    ids=["data", "states", "the input continues"],
)
def test_a_part_of_a_queue_is_imported_with_a_counter(start, rows):
    target = start()
    importer = checked(target, rows)

    importer.write()

    assert not importer.queues[MAIL].has_counter
    assert dict(target.cache.items()) == {COUNTER: b"2", **{row.key: row.value for row in rows}}
    assert (target.mail.put(b"3"), drained(target.mail)) == (3, [b"3"])
    with pytest.raises(UsageError, match="already"):
        checked(target, rows)


def test_a_queue_that_is_created_after_the_check_is_not_overwritten(start):
    target = start()
    importer = checked(target, earlier_export(2))
    target.mail.put(b"new")

    with pytest.raises(CheckFailed, match="created or deleted during the import"):
        importer.write()
    assert drained(target.mail) == [b"new"]


@pytest.mark.parametrize("written", range(1, 7))
def test_a_repeated_import_adds_each_job_once_while_the_queue_is_used(start, written):
    target, rows = start(), earlier_export(3)
    interrupt(target, rows, written)
    target.mail.put(b"4")
    done = drained(target.mail)
    with pytest.raises(UsageError, match="already"):
        checked(target, earlier_export(4))

    checked(target, rows).write()

    assert sorted(done + drained(target.mail)) == [b"1", b"2", b"3", b"4"]
    assert dict(target.cache.items()) == {COUNTER: b"4"}


def test_an_interrupted_import_is_not_continued_after_its_jobs_were_cleared(start):
    target, rows = start(), earlier_export(3)
    interrupt(target, rows, 2)
    assert not [row for row in exported(target) if b"import" in row.key]
    target.mail.clear()

    with pytest.raises(UsageError, match="already"):
        checked(target, rows)


@pytest.mark.slow
def test_a_small_cache_evicts_other_keys_but_no_jobs(start, monkeypatch):
    monkeypatch.setattr(importer_module, "BATCH_BYTES", 4_000)
    target = start(cache_bytes=100_000, eviction="allkeys-lru")
    others = [Row(b"z%d" % number, bytes(2_000)) for number in range(100)]
    importer = checked(target, earlier_export(20) + others)

    importer.write()

    assert target.mail.stats() == QueueStats(20, 0, 0)
    target.mail.get().ack()
    assert importer.count_missing() == 100 - target.cache.count("z") > 0


def test_a_failed_job_keeps_its_attempts(start):
    source, target = start(), start()
    source.mail.put(b"job")
    for _ in range(5):
        with suppress(KeyError), source.mail.get():
            raise KeyError

    checked(target, exported(source)).write()

    (job,) = QueueAdmin(target.tool, MAIL).describe([1])
    assert (job.attempts, job.error) == (5, "KeyError")
    assert exported(target) == exported(source)
