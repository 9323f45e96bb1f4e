"""Runs the commands of a scenario's `run` steps in the background."""

import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import IO

from ....display import shorten
from ....hosting.processes.child_environment import child_environment
from ....hosting.processes.output import KEPT_BYTES
from ....progress import polling
from ...report.report import Expectation, without_terminal_codes

END_SECONDS_MAX = 60.0
"""How long the commands may go on after the last step."""
FAILURE_LINES = 10
"""How many lines of a failed command are shown with the verdict."""
_LINE_CHARACTERS_MAX = 200
_POLL_SECONDS = 0.02


class StepCommands:
    """The commands of one run. Each is expected to end with exit code 0."""

    def __init__(self) -> None:
        self.expectations: list[Expectation] = []
        self.output = ""
        """The end of what they have printed, failed commands last; complete after :meth:`close`."""
        self._running: list[tuple[str, subprocess.Popen[bytes], IO[bytes]]] = []

    def start(self, command: str, environment: Mapping[str, str]) -> None:
        """Start a command in a shell, with these additional variables."""
        file = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `close`
        process = subprocess.Popen(
            ["/bin/sh", "-c", command],
            env=child_environment(environment),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
        self._running.append((command, process, file))

    def wait(self, go_on: Callable[[], bool] = lambda: True) -> None:
        """Wait until all commands have ended, their time is over, or ``go_on`` returns False."""
        for _ in polling(END_SECONDS_MAX, _POLL_SECONDS):
            if all(process.poll() is not None for _, process, _ in self._running) or not go_on():
                return

    def close(self) -> None:
        """Kill what is left of the commands, and collect their results."""
        running, self._running = self._running, []
        passed = failed = ""
        for command, process, file in running:
            code = process.poll()
            with suppress(ProcessLookupError, PermissionError):  # macOS: only zombies are left
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            with file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - KEPT_BYTES))
                printed = file.read().decode(errors="replace")
            entry = f"$ {command}\n{printed.rstrip()}".rstrip() + "\n"
            if code == 0:
                passed = (passed + entry)[-KEPT_BYTES:]
            else:
                failed = (failed + entry)[-KEPT_BYTES:]
            measured = "none, as it did not end" if code is None else str(code)
            name = f"the exit code of `{shorten(command)}`"
            output = "" if code == 0 else _last_lines(printed)
            self.expectations.append(Expectation(name, "0", measured, code == 0, output))
        self.output += (passed + failed)[-KEPT_BYTES:]


def _last_lines(printed: str) -> str:
    lines = without_terminal_codes(printed).rstrip().splitlines()[-FAILURE_LINES:]
    return "\n".join(line[:_LINE_CHARACTERS_MAX] for line in lines)
