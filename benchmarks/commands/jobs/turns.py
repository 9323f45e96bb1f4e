"""Workers that run only during their turns, so that several servers can be compared."""

import signal
from typing import Final, NamedTuple

import psutil

from benchmarks.peers.cluster import JOB_DATABASE
from benchmarks.peers.system import Gateway, System, cpu_seconds
from raftcache.client import Client
from tests.system.jobs.systems import JobSystem

from .workers import WAIT_SECONDS_MAX, reach, send_jobs

WARM_UP_SHARE: Final = 0.25
"""A turn begins with jobs that are not timed. This is their ratio to the timed jobs."""
SPARE_JOBS: Final = 200
"""Workers run further jobs until they are paused. The queue must not become empty meanwhile."""


class JobGateway(Gateway):
    """A cluster with a gateway and a job database."""

    job_database = JOB_DATABASE


class Turn(NamedTuple):
    """The result of one timed run of a server's workers: jobs per second, and the cost per job."""

    per_second: float
    log_entries: float
    processor_ms: float


def url_of(server: System) -> str:
    """Return the URL of the job database."""
    return f"redis://127.0.0.1:{server.target}/{JOB_DATABASE}"


def backlog_for(timed: int, turns: int) -> int:
    """Return how many jobs should wait before these turns."""
    return round(timed * (1 + 2 * WARM_UP_SHARE)) * turns + SPARE_JOBS


class Workers:
    """The workers of one server, whose queue has been filled with ``backlog`` jobs."""

    def __init__(self, jobs: JobSystem, server: System, backlog: int) -> None:
        self.server = server
        self._jobs = jobs
        self._backlog = backlog
        self._names: set[str] = set()

    def start(self, processes: int) -> None:
        """Start the workers, and pause each worker as soon as it has run a job."""
        jobs = self._jobs
        for number in range(processes):
            jobs.start(f"worker{number}", url_of(self.server))

        def pause_started() -> int:
            self._names = jobs.workers_of(jobs.runs())
            self._signal(signal.SIGSTOP)
            return len(self._names)

        reach(jobs, pause_started, processes)

    def take_turn(self, timed: int) -> Turn:
        """Let the workers run, and time at least this many jobs."""
        jobs = self._jobs
        first = jobs.count_runs()
        self._refill(first + backlog_for(timed, 1))
        processes = self._server_processes()
        first_index, first_seconds = self._last_index(), cpu_seconds(processes)
        self._signal(signal.SIGCONT)
        before, began = reach(jobs, jobs.count_runs, first + round(timed * WARM_UP_SHARE))
        self._refill(before + timed)  # A very short turn may have emptied the queue.
        after, ended = reach(jobs, jobs.count_runs, before + timed)
        self._signal(signal.SIGSTOP)
        total = jobs.count_runs() - first
        return Turn(
            per_second=(after - before) / (ended - began),
            log_entries=(self._last_index() - first_index) / total,
            processor_ms=(cpu_seconds(processes) - first_seconds) * 1_000 / total,
        )

    def _refill(self, total: int) -> None:
        """Send jobs until the queue has received ``total`` jobs, including the initial backlog."""
        if (missing := total - self._backlog - len(self._jobs.sent)) > 0:
            send_jobs(self._jobs, url_of(self.server), missing)

    def _signal(self, number: int) -> None:
        for name in self._names:
            self._jobs.send_signal(name, number)

    def _server_processes(self) -> list[psutil.Process]:
        if isinstance(self.server, Gateway):
            return [*map(psutil.Process, self.server.pids), *self.server.gateway_processes()]
        return [psutil.Process(process.pid) for process in self.server.processes]

    def _last_index(self) -> int:
        if not isinstance(self.server, Gateway):
            return 0
        with Client([self.server.leader], key="", timeout=WAIT_SECONDS_MAX) as client:
            return int(client.status(self.server.leader)["last_index"])
