"""Runs the workers and the sender of a job system, and reads what they have recorded."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Container
from pathlib import Path

from tests.support.programs import NODE_MODULES, node_js, program

SYSTEMS = ("celery", "rq", "dramatiq", "huey", "bullmq", "sidekiq")
PROGRAMS = Path(__file__).with_name("programs")
TIMEOUT_SECONDS = 600
REQUEST_TIMEOUT_MS = 5_000
"""The request timeout of a gateway in production."""
SENDER = "sender"
BULK = "bulk"
WORKERS = ("first", "second")


def command_of(system: str, kind: str = "with") -> list[str]:
    """Return the command that runs a program of a system, or skip the test."""
    if system == "bullmq":
        return [node_js(), str(PROGRAMS / f"{kind}_bullmq.js")]
    if system == "sidekiq":
        program("sidekiq", "system")
        return [program("ruby", "system"), str(PROGRAMS / f"{kind}_sidekiq.rb")]
    return [sys.executable, "-m", f"programs.{kind}_{system}"]


class JobSystem(contextlib.ExitStack):
    """The processes of a system, which are killed at the end of the block."""

    def __init__(self, system: str, folder: Path) -> None:
        super().__init__()
        self.name = system
        self._command = command_of(system)
        self._folder = folder
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.sent: list[str] = []
        for name in ("accepted", "refused", "ran", "calls", "found"):
            (folder / name).touch()

    def start(self, name: str, url: str) -> None:
        """Start the sender or a worker."""
        self._start(name, url, [*self._command, "send" if name == SENDER else "work"])

    def start_bulk_calls(self, url: str) -> subprocess.Popen[bytes]:
        """Start the program that makes the bulk calls. It exits after the last call."""
        self._start(BULK, url, command_of(self.name, BULK))
        return self._processes[BULK]

    def _start(self, name: str, url: str, command: list[str]) -> None:
        variables = {
            "REDIS_URL": url,
            "TIMEOUT": str(TIMEOUT_SECONDS),
            "WORKER": name,
            "PYTHONPATH": str(PROGRAMS.parent),
            "NODE_PATH": str(NODE_MODULES),
            "C_FORCE_ROOT": "1",  # for Celery
        }
        with (self._folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                command,
                bufsize=0,
                cwd=self._folder,
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._processes[name] = self.enter_context(process)
        self.callback(_kill_group, process)

    def send(self) -> None:
        """Let the sender send one more job."""
        self.sent.append(f"job-{len(self.sent)}")
        self._processes[SENDER].stdin.write(f"{self.sent[-1]}\n".encode())

    def send_signal(self, name: str, number: int) -> None:
        """Send a signal to a process and to its children in the same process group."""
        os.killpg(self._processes[name].pid, number)

    def pause(self) -> None:
        """Keep the running jobs from ending. BullMQ and Sidekiq need ``PAUSABLE`` for this."""
        (self._folder / "paused").touch()

    def resume(self) -> None:
        """Let the jobs end again."""
        (self._folder / "paused").unlink(missing_ok=True)

    def accepted(self) -> list[str]:
        """Return the jobs that were sent successfully."""
        return self._lines("accepted")

    def refused(self) -> list[str]:
        """Return the jobs that were refused for lack of memory."""
        return self._lines("refused")

    def unanswered(self) -> int:
        """Return how many jobs are neither accepted nor refused yet."""
        return len(self.sent) - len(self.accepted()) - len(self.refused())

    def runs(self) -> Counter[str]:
        """Return how often each job has run."""
        return Counter(line.split()[0] for line in self._lines("ran"))

    def runs_by_worker(self) -> Counter[str]:
        """Return how many jobs each worker has run."""
        return Counter(line.split()[1] for line in self._lines("ran"))

    def count_runs(self) -> int:
        """Return the total of :meth:`runs`, cheaply enough to poll it in a benchmark."""
        return (self._folder / "ran").read_bytes().count(b"\n")

    def workers_of(self, jobs: Container[str]) -> set[str]:
        """Return the workers that have run one of these jobs."""
        return {worker for job, worker in map(str.split, self._lines("ran")) if job in jobs}

    def calls(self) -> list[str]:
        """Return the bulk calls that have ended, with their durations."""
        return self._lines("calls")

    def found(self) -> list[dict[str, list[str]]]:
        """Return the ``expected`` and the ``actual`` jobs of each check of the bulk program."""
        return [json.loads(line) for line in self._lines("found")]

    def exited(self) -> list[str]:
        """Return the processes that have ended."""
        return [name for name, process in self._processes.items() if process.poll() is not None]

    def logs(self) -> str:
        """Return the end of what each process has printed."""
        ends = {name: self._lines(f"{name}.log")[-30:] for name in self._processes}
        return "\n".join(f"{name}: {line}" for name, lines in ends.items() for line in lines)

    def _lines(self, name: str) -> list[str]:
        """Return the complete lines of a file."""
        return (self._folder / name).read_text(errors="replace").split("\n")[:-1]


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
