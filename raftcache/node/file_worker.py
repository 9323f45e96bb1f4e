"""A thread for file operations that may take long: snapshots.

The loop submits jobs and receives their results in its own thread. Jobs run one at a time, in
order. They never delay the thread that writes the log.
"""

import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, TypeVar

from raftcache.errors import RaftCacheError

CLOSE_SECONDS = 1.0
"""How long a stopping node waits for the present job."""

_T = TypeVar("_T")


class Worker:
    """Runs jobs in a thread.

    Args:
        notify: called in the worker thread when a result is available; wakes the loop.
    """

    def __init__(self, notify: Callable[[], None]) -> None:
        self._notify = notify
        self._jobs: SimpleQueue[tuple[Callable[[], Any], Callable[[Any], None]] | None]
        self._jobs = SimpleQueue()
        self._results: deque[tuple[Any, Callable[[Any], None]]] = deque()
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="snapshots", daemon=True)
        self._thread.start()

    def submit(self, job: Callable[[], _T], done: Callable[[_T | RaftCacheError], None]) -> None:
        """Run ``job`` in the thread.

        ``done`` receives its result, or the RaftCacheError that it raised. It runs in the loop's
        thread. Other exceptions are defects and are raised there.
        """
        self._jobs.put((job, done))

    def deliver(self) -> None:
        """Deliver the available results. Call it in the loop's thread."""
        while self._results:
            result, done = self._results.popleft()
            if isinstance(result, Exception) and not isinstance(result, RaftCacheError):
                raise result
            done(result)

    def close(self) -> None:
        """Stop: no other job starts, and remaining results are dropped.

        The present job gets a moment to finish. If it takes longer it ends with the process, and
        the next start removes the file that it leaves.
        """
        self._closing = True
        self._jobs.put(None)
        self._thread.join(CLOSE_SECONDS)

    def _run(self) -> None:
        while (submitted := self._jobs.get()) is not None and not self._closing:
            job, done = submitted
            try:
                result = job()
            except Exception as error:  # noqa: BLE001 - passed to the loop's thread
                result = error
            self._results.append((result, done))
            self._notify()
