"""The worker processes of ``load.work_queue``, which steps kill and pause."""

import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from ...hosting.processes.environment import program_environment
from ..checker.work_queue import Attempt

KINDS: Final = {"blocking-worker": "blocking", "asyncio-worker": "asyncio"}
"""The client of each worker, by its name."""
PROGRAM: Final = ("-m", f"{__package__}.queue_worker")


class WorkerPool:
    """A worker for each client. They append to ``attempts.jsonl`` and their logs in ``logs``."""

    def __init__(self, endpoints: Sequence[str], timeout_s: float, logs: Path) -> None:
        self._arguments = (",".join(endpoints), str(timeout_s))
        self._logs = logs
        self._attempts = logs / "attempts.jsonl"
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._paused: set[str] = set()
        self._failures: list[str] = []

    def running(self) -> list[str]:
        """Return the workers that are neither killed nor paused."""
        return sorted(self._processes.keys() - self._paused)

    def restore(self, name: str) -> None:
        """Let a worker continue, or start it."""
        self._paused.discard(name)
        if name in self._processes:
            self._processes[name].send_signal(signal.SIGCONT)
            return
        self._logs.mkdir(exist_ok=True)
        with self._attempts.open("ab") as out, (self._logs / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [sys.executable, "-P", *PROGRAM, KINDS[name], *self._arguments],
                env=program_environment(),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                start_new_session=True,
            )

    def pause(self, name: str) -> None:
        """Send SIGSTOP to a worker."""
        self._paused.add(name)
        self._processes[name].send_signal(signal.SIGSTOP)

    def kill(self, name: str) -> None:
        """Send SIGKILL to a worker. If it had ended by itself, that is a failure."""
        process = self._processes.pop(name)
        process.kill()
        if process.wait() != -signal.SIGKILL:
            lines = (self._logs / f"{name}.log").read_text(errors="replace").splitlines()
            self._failures.append(f"the {name} has ended: {lines[-1] if lines else 'no message'}")

    def has_failed(self) -> bool:
        """Return whether a worker has ended by itself."""
        return bool(self._failures) or any(process.poll() for process in self._processes.values())

    def stop(self) -> list[str]:
        """Kill all workers, and return why some have ended before. Repeated calls are harmless."""
        for name in list(self._processes):
            self.kill(name)
        return self._failures

    def attempts(self) -> list[Attempt]:
        """Return all attempts, after :meth:`stop`."""
        return msgspec.json.Decoder(Attempt).decode_lines(self._attempts.read_bytes())
