"""A worker thread, which runs functions for the other threads of a program.

Python runs signal handlers in the main thread, between any two instructions, and their exceptions
(such as KeyboardInterrupt) can end a function anywhere. No signal handler runs in a worker thread.
So only workers change connections, sessions and other state in several steps. A thread that is
interrupted leaves only an abandoned job. :mod:`.direct_calls` describes what it does by itself.

No signal handler runs in the other threads of the program either. While the worker is idle, they
run their jobs themselves, which saves two switches between threads. So does the main thread while
the interpreter shuts down (:mod:`raftcache.client.finalization`).
"""

import math
import sys
import threading
from _queue import Empty, SimpleQueue
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Generic, TypeVar

from raftcache.client.connections.shared.guard import RESTART_S, Guard
from raftcache.client.connections.shared.threads import (
    Signal,
    allocate_lock,
    get_ident,
    runs_signal_handlers,
    signal,
    start,
)
from raftcache.client.requests.clock import left_s, now_ms
from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.errors import Unreachable

from .transport import Interrupted

T = TypeVar("T")

EXIT_MS: Final = 2_000
"""How long all jobs of a worker together may delay the shutdown of the interpreter."""


class _Job(Generic[T]):
    """A function for the worker, and its result."""

    __slots__ = ("_claim", "done", "error", "is_abandoned", "is_last", "result", "work")

    def __init__(
        self, work: Callable[[], T], *, is_last: bool = False, is_awaited: bool = True
    ) -> None:
        self.work = work
        self.is_last = is_last
        self.is_abandoned = False
        """Whether the caller no longer waits for the job."""
        self.result: T | None = None
        self.error: BaseException | None = None
        # In a real thread, gevent's event would open an event loop that never runs or closes.
        self.done = signal() if is_awaited else Signal()
        self._claim = allocate_lock()

    def claim(self) -> bool:
        """Claim the job: the worker to run it, or the caller to withdraw it. Only one succeeds."""
        return bool(self._claim.acquire(False))

    def perform(self) -> None:
        """Run the function, unless the job was withdrawn or abandoned."""
        if self.claim() and not self.is_abandoned:
            try:
                self.result = self.work()
            except BaseException as error:  # noqa: BLE001 - for the one who waits
                self.error = error

    def take(self) -> T:
        """Return the result or raise the error."""
        error, self.error = self.error, None
        try:
            if error is not None:
                raise error
            return self.result  # type: ignore[return-value]
        finally:
            del error  # its traceback refers to this frame


class Worker:
    """Runs jobs in a thread of its own, which starts with the first job.

    ``on_idle`` is called before each wait for a job. It returns the seconds until it must be called
    again, or None if the next job is early enough. After an exception it is called again soon.
    """

    def __init__(self, name: str, on_idle: Callable[[], float | None] = lambda: None) -> None:
        self._name = name
        self._on_idle = on_idle
        self._idle_guard = Guard(f"the thread {name}")
        self._jobs: SimpleQueue[_Job[Any]] = SimpleQueue()
        self._current: _Job[Any] | None = None
        self._ident: int | None = None
        self._thread: threading.Thread | None = None
        self._running = allocate_lock()
        """Held by the thread that runs a job: the worker, or a caller."""
        self._awaits_lock = False
        self._caller_ident: int | None = None
        """The caller that runs its job itself."""
        self._has_callers = False
        """Whether a caller has ever done so."""
        self._runs = allocate_lock()
        """Held by the thread. If an interruption caused a second thread to start, that one ends at
        once."""
        self._is_stopping = False
        self._has_ended = False
        self._exit_by_ms = math.inf

    @property
    def is_wanted(self) -> bool:
        """Whether the caller still waits for the current job. Long jobs check this regularly."""
        job = self._current
        if job is None:
            return not self._is_stopping
        if now_ms() > self._exit_by_ms:
            return False
        return job.is_last or not (self._is_stopping or job.is_abandoned)

    @property
    def is_free(self) -> bool:
        """Whether the thread is not stopping and runs no job, not even an abandoned one."""
        return self._current is None and not self._is_stopping

    def do(self, work: Callable[[], T], deadline_ms: float) -> T:
        """Run a function in the worker and return its result.

        ``work`` must keep the deadline itself. Here it limits only the time in the queue.

        Raises:
            Unreachable: Other jobs took until the deadline.
            Interrupted: The worker was stopped.
        """
        ident = get_ident()
        if ident in (self._ident, self._caller_ident):
            raise RuntimeError(
                "a destructor that runs in the client's own thread can't use the client"
            )
        if not runs_signal_handlers(ident) and self._is_idle() and self._running.acquire(False):
            return self._run_in_caller(work, ident)
        job = _Job(work)
        try:
            self._submit(job)
            if not job.done.wait(left_s(deadline_ms)):
                if job.claim():
                    job.error = Unreachable(
                        "the deadline came before this Client could begin: other threads kept it"
                        " busy, or the timeout is too short"
                    )
                else:
                    job.done.wait()  # it has begun, and ends by the deadline, too
        except BaseException:
            job.is_abandoned = True
            raise
        return job.take()

    def begin(self, work: Callable[[], None], until_ms: float) -> None:
        """Run a function in the worker's thread, and wait for it no longer than ``until_ms``.

        If it has begun by then, it continues, and its exception is lost. Otherwise it never runs.
        """
        job = _Job(work)
        self._submit(job)
        if job.done.wait(left_s(until_ms)):
            job.take()
        else:
            job.claim()

    def _is_idle(self) -> bool:
        """Return whether no job waits. Otherwise one busy thread could delay all others."""
        return not self._awaits_lock and self._jobs.empty()

    def _run_in_caller(self, work: Callable[[], T], ident: int) -> T:
        """Run a function in the calling thread, which holds ``_running``."""
        self._caller_ident = ident
        try:
            self._has_callers = True  # before the check, because `stop` does both in reverse order
            if self._is_stopping:
                raise Interrupted
            return work()
        finally:
            self._caller_ident = None
            self._running.release()

    def wake(self, work: Callable[[], None] = lambda: None) -> None:
        """Let the worker run ``work`` and ``on_idle`` soon, and start its thread if necessary."""
        self._submit(_Job(work, is_awaited=False))

    def stop(self, last: Callable[[], object], *, wait: bool = True) -> None:
        """End the current job, refuse all others, run ``last`` and stop; again this has no effect.

        If no job ever ran, ``last`` runs in the calling thread.
        """
        self._is_stopping = True
        if self._ident is None and not self._has_callers and self._jobs.empty():
            last()
            return
        job = _Job(last, is_last=True, is_awaited=wait)
        self._submit(job)
        if wait and get_ident() not in (self._ident, self._caller_ident):
            job.done.wait()
            if self._thread is not None and not sys.is_finalizing():
                self._thread.join()

    def _submit(self, job: _Job[Any]) -> None:
        if self._is_stopping and not job.is_last:
            _refuse(job)
            return
        if sys.is_finalizing() or not self._start(job):
            self._run_at_exit(job)
            return
        self._jobs.put(job)
        if self._has_ended:
            self._refuse_all()

    def _start(self, job: _Job[Any]) -> bool:
        """Start the thread unless it runs; return False if the last job must do without it."""
        try:
            if self._ident is None:
                self._thread = start(self._run, self._name)
        except RuntimeError as error:  # Python 3.12.0 to 3.12.2 start no thread at exit.
            raise_if_interruption(error)
            if not job.is_last:
                raise
            return False
        return True

    def _run_at_exit(self, job: _Job[Any]) -> None:
        """Run a job in the calling thread, unless another thread is in the middle of one."""
        self._has_callers = True
        self._exit_by_ms = min(self._exit_by_ms, now_ms() + EXIT_MS)
        if self._has_ended or not self._running.acquire(False):
            _refuse(job)
            return
        self._perform(job)
        self._has_ended = job.is_last
        self._running.release()
        job.done.give()

    def _run(self) -> None:
        if self._ident != get_ident() and not self._runs.acquire(False):
            return
        self._ident = get_ident()
        while not self._has_ended:
            self._next()
        self._refuse_all()

    def _next(self) -> None:
        """Run ``on_idle`` and the next job."""
        try:
            seconds = None if self._is_stopping else self._work_while_idle()
            job = self._jobs.get(True, seconds)
        except Empty:
            return
        if self._is_stopping and not job.is_last:
            _refuse(job)
            return
        self._run_exclusively(partial(self._perform, job))
        self._has_ended = job.is_last
        job.done.give()

    def _work_while_idle(self) -> float | None:
        """Run ``on_idle``. Jobs are also run while it keeps failing."""
        with self._idle_guard:
            return self._run_exclusively(self._on_idle)
        return RESTART_S

    def _perform(self, job: _Job[Any]) -> None:
        self._current = job
        job.perform()
        self._current = None

    def _run_exclusively(self, work: Callable[[], T]) -> T:
        """Run a function in the worker while no caller runs a job."""
        self._awaits_lock = True
        with self._running:
            self._awaits_lock = False
            return work()

    def _refuse_all(self) -> None:
        while True:
            try:
                job = self._jobs.get_nowait()
            except Empty:
                return
            _refuse(job)


def _refuse(job: _Job[Any]) -> None:
    if job.claim() and not job.is_last:
        job.error = Interrupted()
    job.done.give()
