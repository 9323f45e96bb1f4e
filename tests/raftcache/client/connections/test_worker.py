"""Jobs run one at a time, in the worker or in the calling thread."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import get_ident

import pytest

from raftcache.client.connections.blocking.transport import Interrupted, now_ms
from raftcache.client.connections.blocking.worker import Worker
from raftcache.errors import Unreachable
from tests.support.waiting import wait_until

PATIENCE_MS = 60_000


@pytest.fixture
def worker() -> Worker:
    return Worker("test-worker")


def deadline_ms(after_ms: float = PATIENCE_MS) -> float:
    return now_ms() + after_ms


def in_thread(pool: ThreadPoolExecutor, worker: Worker, work: Callable[[], object]) -> object:
    return pool.submit(worker.do, work, deadline_ms()).result()


def test_only_the_main_thread_needs_the_worker(worker):
    """Because signal handlers run there."""
    with ThreadPoolExecutor(1) as pool:
        assert in_thread(pool, worker, get_ident) == pool.submit(get_ident).result()
        assert worker._thread is None

    assert worker.do(get_ident, deadline_ms()) == worker._ident != get_ident()
    worker.stop(lambda: None)


def test_jobs_of_many_threads_run_one_at_a_time(worker):
    running = []
    most = []

    def work() -> None:
        running.append(1)
        time.sleep(0)
        most.append(len(running))
        running.pop()

    def work_often(_: int) -> None:
        for _ in range(200):
            worker.do(work, deadline_ms())

    with ThreadPoolExecutor(4) as pool:
        futures = [pool.submit(work_often, number) for number in range(4)]
        work_often(0)
        for future in futures:
            future.result()
    worker.stop(lambda: None)

    assert max(most) == 1
    assert len(most) == 1_000


def test_a_busy_thread_does_not_keep_the_others_waiting(worker):
    is_over = threading.Event()

    def work_on() -> None:
        while not is_over.is_set():
            worker.do(lambda: time.sleep(0.001), deadline_ms())

    with ThreadPoolExecutor(1) as pool:
        busy = pool.submit(work_on)
        try:
            for _ in range(20):
                worker.do(lambda: None, deadline_ms())
        finally:
            is_over.set()
        busy.result()
    worker.stop(lambda: None)


def test_the_wait_for_a_job_of_another_thread_ends_by_the_deadline(worker):
    began, may_end = threading.Event(), threading.Event()

    def work() -> None:
        began.set()
        may_end.wait()

    with ThreadPoolExecutor(1) as pool:
        busy = pool.submit(worker.do, work, deadline_ms())
        began.wait()
        with pytest.raises(Unreachable):
            worker.do(lambda: None, deadline_ms(10))
        may_end.set()
        busy.result()
    worker.stop(lambda: None)


def test_stopping_ends_the_job_of_another_thread_first(worker):
    began = threading.Event()
    events = []

    def work() -> None:
        began.set()
        wait_until(lambda: not worker.is_wanted)
        events.append("job")

    with ThreadPoolExecutor(1) as pool:
        busy = pool.submit(worker.do, work, deadline_ms())
        began.wait()
        worker.stop(lambda: events.append("last"))
        busy.result()
        with pytest.raises(Interrupted):
            in_thread(pool, worker, lambda: None)

    assert events == ["job", "last"]


def test_a_job_that_needs_the_worker_again_is_refused(worker):
    """A destructor can run during a job, and would wait forever."""
    with ThreadPoolExecutor(1) as pool, pytest.raises(RuntimeError, match="destructor"):
        in_thread(pool, worker, lambda: worker.do(lambda: None, deadline_ms()))
    worker.stop(lambda: None)
