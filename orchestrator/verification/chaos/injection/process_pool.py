"""The processes of a load, which the steps of a scenario can kill and pause."""

import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ....hosting.processes.environment import program_environment


class ProcessPool:
    """Python programs by name, each with its arguments. They append to their logs in ``logs``.

    The standard output of all programs goes to the file ``output``.
    """

    def __init__(self, programs: Mapping[str, Sequence[str]], logs: Path, output: Path) -> None:
        self._programs = programs
        self._logs = logs
        self._output = output
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._paused: set[str] = set()
        self._failures: list[str] = []
        self._parent = ThreadPoolExecutor(1, "process pool")
        """Starts the programs, because each is killed when the thread that has started it ends."""

    def running(self) -> list[str]:
        """Return the processes that are neither killed nor paused."""
        return sorted(self._processes.keys() - self._paused)

    def restore(self, name: str) -> None:
        """Resume a paused process, or start a process that is not running."""
        self._paused.discard(name)
        if name in self._processes:
            self._processes[name].send_signal(signal.SIGCONT)
        else:
            self._parent.submit(self._start, name).result()

    def _start(self, name: str) -> None:
        self._logs.mkdir(exist_ok=True)
        with self._output.open("ab") as out, (self._logs / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [sys.executable, "-P", *self._programs[name]],
                env=program_environment(),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                start_new_session=True,
            )

    def pause(self, name: str) -> None:
        """Send SIGSTOP to a process."""
        self._paused.add(name)
        self._processes[name].send_signal(signal.SIGSTOP)

    def kill(self, name: str) -> None:
        """Send SIGKILL to a process. If it had ended by itself, that is a failure."""
        process = self._processes.pop(name)
        process.kill()
        if process.wait() != -signal.SIGKILL:
            lines = (self._logs / f"{name}.log").read_text(errors="replace").splitlines()
            self._failures.append(f"the {name} has ended: {lines[-1] if lines else 'no message'}")

    def terminate(self, name: str, seconds: float) -> None:
        """Send SIGTERM to a process, and wait for its end.

        Raises:
            subprocess.TimeoutExpired: the process has not ended in time.
        """
        if self._processes[name].poll() is None:
            self._processes[name].terminate()
            self._processes[name].wait(seconds)
            del self._processes[name]

    def has_failed(self) -> bool:
        """Return whether a process has ended by itself."""
        return bool(self._failures) or any(process.poll() for process in self._processes.values())

    def stop(self) -> list[str]:
        """Kill all processes, and return the errors of any that exited early. It is idempotent."""
        for name in list(self._processes):
            self.kill(name)
        self._parent.shutdown()
        self._parent = ThreadPoolExecutor(1, "process pool")  # It has no thread until it is used.
        return self._failures
