"""Work queues with failed jobs, lost replies, cancelled calls and outages."""

import asyncio
import os
from contextlib import suppress
from datetime import timedelta

import pytest

from raftcache.client import (
    AsyncClient,
    Conflict,
    Fenced,
    OutcomeUnknown,
    OverQuota,
    Set,
    Timeout,
    Unsupported,
)
from raftcache.client.queues import queues
from raftcache.client.recipes import LeaseLost, QueueStats
from raftcache.client.requests import specs
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.steps import REQUESTS, Within
from tests.raftcache.client.forking import in_child
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, async_wait_until

from .queue_worker import Worker

HOUR = 3_600
plain = pytest.mark.parametrize("variant", ["plain"])
lost_replies = pytest.mark.parametrize("variant", ["lost replies"])


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


@pytest.fixture
def start(connect):
    def make(max_attempts=3, retry_delay=0, codec="json", **options):
        return Worker(connect(codec=codec, **options), "mail", max_attempts, retry_delay)

    return make


def fail(job, error):
    with pytest.raises(type(error)), job:
        raise error


def wait_s(worker):
    """Return the rest of the shortest delay."""
    cache = worker.cache
    request = REQUESTS.next_job(worker.queue._store.prefix)
    return cache.run(cache._root._perform(request, BOUND_S)).wait_ms / 1_000


def test_delayed_job_waits_while_later_ones_pass_and_wakes_a_worker(start):
    worker = start()
    worker.queue.put("later", delay=timedelta(hours=1))
    worker.queue.put_many(["soon"], delay=0.02)

    assert worker.get(timeout=None).value == "soon"
    assert (worker.get(), worker.queue.stats()) == (None, QueueStats(1, 1, 0))
    assert HOUR - BOUND_S < wait_s(worker) <= HOUR + 0.002


@pytest.mark.parametrize(
    ("end", "least", "most"),
    [
        (lambda _worker, job: job.release(), HOUR, 1.5 * HOUR),
        (lambda _worker, job: job.release(delay=9 * HOUR), 9 * HOUR, 9 * HOUR),
        (lambda _worker, job: fail(job, OSError()), HOUR, 1.5 * HOUR),
        (lambda worker, _job: worker.close(), HOUR, 1.5 * HOUR),
    ],
    ids=["release", "own delay", "exception", "session ends"],
)
@lost_replies
def test_failed_attempt_is_followed_by_a_delay(start, end, least, most):
    first, second = start(retry_delay=HOUR), start(retry_delay=HOUR)
    first.queue.put("job")

    end(first, first.get())
    second.cache.until(lambda: not second.queue.stats().claimed)

    assert second.get() is None
    assert least - BOUND_S < wait_s(second) <= most + 0.002
    assert int(state(second)) == 1


def state(worker):
    stored = worker.cache.wrap(worker.cache.namespace("", "bytes"))
    return stored.range("queue/mail/state/jobs/").items[0].value


@plain
def test_release_without_a_delay_overrides_the_retry_delay(start):
    worker = start(retry_delay=HOUR)
    worker.queue.put("job")
    worker.get().release(delay=0)

    assert worker.get().attempt == 2


@plain
@pytest.mark.parametrize(("attempts", "least"), [(1, 10), (2, 20), (9, 2_560), (999_999, HOUR)])
def test_retry_delay_doubles_up_to_an_hour_and_varies(start, attempts, least):
    retries = start(retry_delay=10).queue._retries
    delays = {retries.delay_after(attempts) for _ in range(50)}

    assert least <= min(delays) < max(delays) <= 1.5 * least


@plain
@pytest.mark.parametrize(
    ("delay", "error"),
    [(-1, ValueError), (float("nan"), ValueError), (1e10, ValueError), ("1", TypeError)],
)
def test_invalid_delays_are_refused_and_change_nothing(start, delay, error):
    worker = start()
    worker.queue.put("job")
    job = worker.get()

    for call in (
        lambda: start(retry_delay=delay),
        lambda: worker.queue.put("job", delay=delay),
        lambda: job.release(delay=delay),
    ):
        with pytest.raises(error, match="delay is"):
            call()
    job.release()
    assert worker.queue.stats() == QueueStats(1, 0, 0)


@pytest.mark.slow
def test_failed_job_keeps_the_beginning_of_its_last_exception(start):
    worker = start(max_attempts=2)
    worker.queue.put_many(range(3))
    fail(worker.get(), OSError("first"))
    fail(worker.get(), KeyError("last"))
    fail(worker.get(), OSError("\ud800" + "ä" * 2_000))
    for _ in range(3):
        worker.get().release()

    errors = [job.error for job in worker.queue.failed()]

    assert errors == ["KeyError: 'last'", "OSError: \\ud800" + "ä" * 504, None]
    assert worker.cache.range("").items  # no key of the queue is undecodable
    assert worker.queue.discard(1)
    assert worker.queue.retry(2)
    fail(worker.get(), OSError())
    worker.get().ack()
    assert worker.cache.count() == 3  # the counter, and the value and the attempts of job 3


@pytest.mark.parametrize(
    ("ends", "error"),
    [
        (["dies"], None),
        (["dies", "releases"], None),
        (["first", "dies", "dies"], "OSError: first"),
        (["dies", "last"], "OSError: last"),
        (["first", "last"], "OSError: last"),
        (["text\n(attempts: 7)"], "OSError: text\n(attempts: 7)"),
    ],
)
@plain
def test_every_attempt_of_a_failed_job_is_counted(start, ends, error):
    observer = start(max_attempts=len(ends))
    observer.queue.put("job")
    for end in ends:
        worker = start(max_attempts=len(ends))
        job = worker.get(BOUND_S)
        if end == "releases":
            job.release()
        elif end != "dies":
            fail(job, OSError(end))
        worker.close()
        observer.cache.until(lambda: observer.queue.stats().claimed == 0)

    assert observer.get() is None
    (job,) = observer.cache._run(observer.queue._store.describe([1], BOUND_S), None)
    assert (job.attempts, job.error) == (len(ends), error)
    assert observer.queue.stats() == QueueStats(0, 0, 1)


@pytest.mark.slow
@plain
@pytest.mark.parametrize("node", [{"cache_bytes": 2**15, "eviction": "none"}], indirect=True)
def test_all_jobs_of_a_full_cache_can_fail_and_wait(start):
    worker, count = start(retry_delay=HOUR), 0
    with suppress(OverQuota):
        while True:
            count += len(worker.queue.put_many([0, 0]))

    for _ in range(count):
        fail(worker.get(), OSError("x" * 100))

    assert (worker.get(), worker.queue.stats()) == (None, QueueStats(count, 0, 0))
    assert worker.cache.count("queue/mail/errors/") < 3


def test_clear_deletes_jobs_in_every_state_and_nothing_else(start, monkeypatch):
    monkeypatch.setattr(specs, "PAGE_LIMIT", 2)
    worker = start(max_attempts=1)
    worker.queue.put_many(range(6))
    worker.queue.put("later", delay=HOUR)
    worker.cache.recipe("WorkQueue", "mail2").put("stays")
    fail(worker.get(), OSError())
    job = worker.get()

    assert [worker.queue.clear(), worker.queue.clear()] == [7, 0]

    assert (worker.cache.count("queue/mail/"), worker.cache.count("queue/mail2/")) == (1, 3)
    with pytest.raises(Fenced):
        job.ack()
    assert worker.queue.put("new") == 8


@pytest.mark.parametrize("variant", ["namespace"])
def test_worker_notices_a_deleted_job_with_the_next_renewal(start, monkeypatch):
    monkeypatch.setattr(Session, "renew_at_ms", lambda self: self.renewed_ms + 200)
    worker = start()
    worker.queue.put_many(["a", "b"])
    done, job = worker.get(), worker.get()
    done.ack()
    job.check()
    assert (done.lost, job.lost) == (True, False)
    worker.queue.clear()

    worker.cache.until(lambda: job.lost)
    with pytest.raises(LeaseLost, match="job 2 of 'mail': its key was deleted"):
        job.check()


@lost_replies
def test_large_job_survives_lost_replies(start):
    worker = start(max_attempts=1, codec="bytes")
    worker.queue.put(b"x" * 100_000)

    assert worker.drain() == [b"x" * 100_000]


@plain
def test_no_step_needs_a_saved_reply(start, node):
    worker, dropped = start(max_attempts=1), set()

    def drop_first(request, reply):
        kind = (request["op"], len(request.get("then", ())), "fence" in request)
        if "seq" not in request or kind in dropped:
            return reply
        dropped.add(kind)
        return {"ok": True, "reply_dropped": True}

    node.edit = drop_first
    worker.queue.put_many(["a", "b"])
    with (job := worker.get(BOUND_S)):
        pass
    assert job.attempt == 1
    fail(worker.get(BOUND_S), OSError())

    assert worker.queue.stats() == QueueStats(0, 0, 1)


@pytest.mark.parametrize("then", ["continues", "closes"])
@pytest.mark.parametrize("ops", [{"txn", "claim_job"}, {"get"}], ids=["claim", "read"])
@lost_replies
def test_interrupted_get_costs_no_attempt(start, ops, then):
    worker, other = start(max_attempts=1), start(max_attempts=1, retry_delay=HOUR)
    worker.queue.put("job")

    def interrupt(step, _result):
        if isinstance(step, Within) and step.spec.op in ops:
            raise InterruptedError

    worker.spy(interrupt)
    if then == "closes":
        worker.cache._root._start_cleanup = lambda _cleanup: None
    with pytest.raises(InterruptedError):
        worker.get()
    if then == "closes":
        worker.close()

    assert worker.cache.until(other.get).attempt == 1


@pytest.mark.slow
def test_cancelled_tasks_cost_no_attempt(node):
    async def main():
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            queue = cache.queue("mail", max_attempts=1)
            await queue.put_many([b""] * 30)
            for turns in range(30):
                task = asyncio.create_task(queue.get())
                await asyncio.wait([task], timeout=turns / 10_000)
                if not task.cancel():
                    await task.result().ack()
                await asyncio.wait([task])
        async with cache:
            while job := await queue.get(0):
                await job.ack()
            return await queue.stats()

    assert asyncio.run(main()) == QueueStats(0, 0, 0)


def test_idle_worker_that_is_cancelled_just_before_its_client_is_closed_ends_as_cancelled(node):
    async def main():
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            task = asyncio.create_task(cache.queue("mail").get())
            await async_wait_until(lambda: any(one.get("wait_ms") for one in list(node.requests)))
            task.cancel()
        await asyncio.wait([task])
        return task.cancelled()

    assert asyncio.run(main())


@pytest.mark.parametrize("failure", [Conflict, TypeError, Timeout])
@lost_replies
def test_block_whose_ack_failed_releases_its_job(start, failure):
    worker = start(max_attempts=1)
    worker.queue.put("job")
    writes = {Conflict: [Set("a", 1, if_mod_rev=9)], TypeError: ["a"], Timeout: [Set("a", 1)]}

    job = worker.get()
    if failure is Timeout:
        worker.lose_next_request()

    with job, pytest.raises(failure):
        job.ack(writes[failure])

    (failed,) = worker.cache.until(worker.queue.failed)
    assert failure.__name__ in failed.error


@plain
def test_block_whose_ack_had_an_invalid_timeout_releases_its_job(start):
    worker = start()
    worker.queue.put("job")

    with (job := worker.get()), pytest.raises(TypeError):
        worker.cache.wrap(job).ack([Set("a", 1)], timeout="1")

    assert worker.queue.stats() == QueueStats(1, 0, 0)


def test_block_does_not_acknowledge_while_its_ack_is_under_way(node):
    async def main():
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as cache:
            queue = cache.queue("mail")
            await queue.put("job")
            async with await queue.get() as job:
                task = asyncio.create_task(job.ack([Set("a", "1", if_mod_rev=9)]))
                await asyncio.sleep(0)
            await asyncio.gather(task, return_exceptions=True)
            return await queue.stats()

    assert asyncio.run(main()) == QueueStats(1, 0, 0)


@plain
def test_job_is_released_if_a_signal_prevents_the_end_of_its_block(start, monkeypatch):
    worker = start()
    worker.queue.put("job")
    job = worker.queue.get()

    def interrupt(*_):
        raise InterruptedError

    def block():
        with job:
            monkeypatch.setattr(job, "_leave_block", interrupt)

    async def async_block():
        async with job:
            monkeypatch.setattr(job, "_leave_block", interrupt)

    with pytest.raises(InterruptedError):
        worker.cache.run(async_block() if worker.loop else block())

    assert worker.cache.until(worker.get).attempt == 2


@plain
@pytest.mark.parametrize(
    ("error", "text"),
    [
        (type("Odd", (Exception,), {"__str__": lambda _self: 1 / 0})(), "Odd: <exception str"),
        (OSError("x" * 10_000_000), "OSError: xxx"),
        (SyntaxError("bad", ("rule", 1, 1, "x" * 2_000)), "SyntaxError: bad"),
    ],
    ids=["unprintable", "huge", "long line"],
)
def test_type_of_any_exception_is_kept(start, error, text):
    worker = start(max_attempts=1)
    worker.queue.put("job")

    fail(worker.get(), error)

    assert text in worker.queue.failed()[0].error


@plain
def test_failed_reads_only_the_values_that_it_returns(start, node):
    worker, sizes = start(max_attempts=1, codec="bytes"), []
    worker.queue.put_many([b"x" * 10_000] * 5, delay=HOUR)
    worker.queue.put_many([b"first", b"y" * 10_000])
    for _ in range(2):
        worker.get().release()
    node.edit = lambda _request, reply: sizes.append(len(repr(reply))) or reply

    assert [(job.id, job.value) for job in worker.queue.failed(1)] == [(6, b"first")]
    assert sum(sizes) < 10_000


@plain
@pytest.mark.parametrize("op", ["next_job", "claim_job"])
@pytest.mark.parametrize("code", ["overloaded", "no_leader"])
def test_get_that_has_to_wait_does_not_report_an_empty_queue(start, node, op, code):
    worker = start()
    worker.queue.put("job")
    codes = [code] * 3
    node.store.refuse = lambda request: (
        refusal(codes.pop()) if codes and request["op"] == op else None
    )

    assert (worker.queue.get(timeout=0).value, codes) == ("job", [])


@plain
def test_loop_continues_through_an_outage_and_logs_it_once(start, node, caplog, monkeypatch):
    monkeypatch.setattr(queues, "OUTAGE_PAUSE_S", 0)
    worker = start()
    worker.queue.put("job")
    codes = ["session_expired", "no_space", "over_quota", "internal", "internal"]
    node.edit = lambda request, reply: (
        refusal(codes.pop()) if codes and request["op"] == "next_job" else reply
    )
    with pytest.raises(Exception, match="internal"):
        worker.get()

    queue = worker.queue.inner
    job = worker.cache.run(anext(aiter(queue)) if worker.loop else next(iter(queue)))

    assert (job.value, codes) == ("job", [])
    assert ["queue 'mail'" in message for message in caplog.messages] == [True]


@plain
def test_loop_raises_errors_that_are_no_outage(start):
    worker = start(exactly_once=False)
    queue = worker.queue.inner

    with pytest.raises(Unsupported):
        worker.cache.run(anext(aiter(queue)) if worker.loop else next(iter(queue)))


@plain
@pytest.mark.parametrize("kind", ["sync"])
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("error", [None, SystemExit(0)])
def test_child_process_leaves_the_job_to_its_parent(start, error):
    worker = start()
    worker.queue.put("job")
    job = worker.get()

    in_child(os.fork, lambda: job.__exit__(error and type(error), error, None))

    assert job.ack().succeeded


def test_fence_works_in_every_namespace(start):
    worker = start()
    worker.queue.put("job")
    job, root = worker.get(), worker.cache._root
    views = [worker.cache.wrap(view) for view in (root, root.namespace("other/"))]

    for view in views:
        view.set("a", 1, fence=job.fence)
    job.ack()
    for view in views:
        with pytest.raises(Fenced):
            view.set("a", 2, fence=job.fence)


@plain
@pytest.mark.parametrize("node", [{"cache_bytes": 2**20, "eviction": "none"}], indirect=True)
def test_put_many_tells_how_many_jobs_were_added_before_a_refusal(start):
    queue = start(codec="bytes").queue

    with pytest.raises(OutcomeUnknown, match="first 2 of 4 jobs") as raised:
        queue.put_many([b"x" * 400_000] * 4)
    with pytest.raises(OverQuota):
        queue.put(b"x" * 400_000)

    assert raised.value.extra["done"] == queue.stats().waiting == 2


@plain
def test_idle_workers_send_no_writes(start, node):
    worker = start()
    worker.queue.put("later", delay=HOUR)
    worker.queue.put("job")
    worker.get().ack()
    node.requests.clear()

    assert [worker.get(0), worker.get(0.02)] == [None, None]

    # On a busy host, the time is over before the watch begins.
    assert {request["op"] for request in node.requests} - {"watch"} == {"next_job"}
