"""Keeps the workers of a job system running, and their queue filled."""

import signal
import time
from collections import Counter
from contextlib import suppress
from typing import Final

from tests.system.jobs.systems import SENDER, SYSTEMS, WORKERS, JobSystem

BACKLOGS: Final = dict.fromkeys(SYSTEMS, 200) | {"rq": 60}
"""Enough jobs for several seconds. RQ is slower than the others, because it forks for each job."""
RUNS_WHEN_BUSY: Final = 4
"""More jobs than a worker prefetches, so a worker that has run them is connected."""
HUNG_SECONDS: Final = 60.0


class Supervisor:
    """Starts the sender and the workers, and replaces each worker that exits or hangs."""

    def __init__(self, jobs: JobSystem, url: str) -> None:
        self.jobs = jobs
        self.exits = 0
        self.hangs = 0
        self._url = url
        self._earlier_runs: Counter[str] = Counter()
        self._deadline = time.monotonic() + HUNG_SECONDS
        for name in (SENDER, *WORKERS):
            jobs.start(name, url)

    def note_server_start(self) -> None:
        """Note that only the runs from now on show that a worker is connected."""
        self._earlier_runs = self.jobs.runs_by_worker()
        self._deadline = time.monotonic() + HUNG_SECONDS

    def refill(self) -> bool:
        """Send jobs, and return whether the workers are connected and the backlog is complete.

        Connected workers are paused, because they may be faster than the sender.
        """
        if is_busy := self._check_workers():
            self.jobs.pause()
        for _ in range(len(self.jobs.runs()) + BACKLOGS[self.jobs.name] - len(self.jobs.sent)):
            self.jobs.send()
        return is_busy and not self.jobs.unanswered()

    def _check_workers(self) -> bool:
        """Replace the workers that have exited or hang, and return whether all workers are busy."""
        self.replace_exited()
        runs = self.jobs.runs_by_worker() - self._earlier_runs
        idle = [name for name in WORKERS if runs[name] < RUNS_WHEN_BUSY]
        if time.monotonic() > self._deadline:
            self._deadline += HUNG_SECONDS
            self.hangs += len(idle)
            for name in idle:
                self._replace(name)
        return not idle

    def replace_exited(self) -> None:
        """Count and replace the workers that have exited."""
        for name in self.jobs.exited():
            if name == SENDER:
                raise SystemExit(f"the sender of {self.jobs.name} has failed:\n{self.jobs.logs()}")
            self.exits += 1
            self._replace(name)

    def _replace(self, name: str) -> None:
        with suppress(ProcessLookupError):
            self.jobs.send_signal(name, signal.SIGKILL)
        self.jobs.start(name, self._url)
