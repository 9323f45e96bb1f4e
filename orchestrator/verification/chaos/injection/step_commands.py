"""Runs the commands of a scenario's `run` steps in the background."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from raftcache.common.text.program import IS_INSTALLED

from ....display import shorten
from ....hosting.processes.child_environment import child_environment
from ....hosting.processes.output import KEPT_BYTES
from ....progress import polling
from ...report.report import Expectation, without_terminal_codes

END_SECONDS_MAX = 60.0
"""How long the commands may go on after the last step, and how long a sequence waits for one."""
FAILURE_LINES = 10
"""How many lines of a failed command are shown with the verdict."""
SHOWN_LINES_MAX = 100
"""How many lines of a command are shown while it runs."""
_LINE_CHARACTERS_MAX = 200
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_POLL_SECONDS = 0.02


class _ExitCode(Expectation, frozen=True):
    """The expectation that a command ends with exit code 0."""


def is_success(expectation: Expectation) -> bool:
    """Return whether an expectation only says that a command has succeeded."""
    return expectation.met and isinstance(expectation, _ExitCode)


@dataclass(slots=True)
class Command:
    """A command that was started, and the file with its output."""

    text: str
    process: subprocess.Popen[bytes]
    file: IO[bytes]
    shown_bytes: int = 0
    shown_lines: int = 0
    was_killed: bool = False

    def kill(self) -> None:
        """Kill what is left of the command and its children."""
        self.was_killed |= self.process.poll() is None
        with suppress(ProcessLookupError, PermissionError):  # macOS: only zombies are left
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def take_new_lines(self) -> list[str]:
        """Return the complete lines since the last call, up to a limit for the whole output."""
        has_ended = self.process.poll() is not None
        data = os.pread(self.file.fileno(), KEPT_BYTES - self.shown_bytes, self.shown_bytes)
        is_cut = bool(data) and self.shown_bytes + len(data) == KEPT_BYTES
        if not (has_ended or is_cut):
            data = data[: data.rfind(b"\n") + 1]
        printed = _plain_lines(data.decode(errors="replace"))
        lines = [f"| {line}".rstrip() for line in printed[: SHOWN_LINES_MAX - self.shown_lines]]
        self.shown_bytes += len(data)
        self.shown_lines += len(lines)
        if is_cut or len(lines) < len(printed):
            self.shown_bytes = KEPT_BYTES
            lines.append("further output of this command is not shown")
        return lines


class StepCommands:
    """The commands of one run. Each is expected to end with exit code 0.

    ``show`` gets the lines that they print.
    """

    def __init__(self, show: Callable[[list[str]], None] = lambda _: None) -> None:
        self._show = show
        self.expectations: list[Expectation] = []
        self.output = ""
        """The end of what they have printed, failed commands last; complete after :meth:`close`."""
        self._running: list[Command] = []
        self.latest: Command | None = None
        self._named: Command | None = None
        """The command that was named last, by its step or above its output."""

    def start(self, command: str, environment: Mapping[str, str]) -> None:
        """Start a command in a shell, with these additional variables."""
        file = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `close`
        process = subprocess.Popen(
            ["/bin/sh", "-c", command],
            env=child_environment({**environment, "PATH": _path_with_our_program()}),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
        self.latest = self._named = Command(command, process, file)
        self._running.append(self._named)

    def show_output(self) -> None:
        """Show what the commands have printed since the last call."""
        for command in self._running:
            if lines := command.take_new_lines():
                if command is not self._named:
                    self._named = command
                    lines.insert(0, f"output of `{shorten(command.text)}`:")
                self._show(lines)

    def wait(self, go_on: Callable[[], bool] = lambda: True, seconds: float | None = None) -> None:
        """Wait until all commands have ended, their time is over, or ``go_on`` returns False."""
        for _ in polling(seconds or END_SECONDS_MAX, _POLL_SECONDS):
            have_ended = all(command.process.poll() is not None for command in self._running)
            self.show_output()
            if have_ended or not go_on():
                return

    def close(self) -> None:
        """Kill what is left of the commands, and collect their results."""
        running, self._running = self._running, []
        passed = failed = ""
        for command in running:
            command.kill()
            code = None if command.was_killed else command.process.returncode
            with command.file as file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - KEPT_BYTES))
                printed = file.read().decode(errors="replace")
            entry = f"$ {command.text}\n{printed.rstrip()}".rstrip() + "\n"
            if code == 0:
                passed = (passed + entry)[-KEPT_BYTES:]
            else:
                failed = (failed + entry)[-KEPT_BYTES:]
            measured = "none, as it did not end" if code is None else str(code)
            name = f"the exit code of `{shorten(command.text)}`"
            output = "" if code == 0 else _last_lines(printed)
            self.expectations.append(_ExitCode(name, "0", measured, code == 0, output))
        self.output += (passed + failed)[-KEPT_BYTES:]


def _path_with_our_program() -> str:
    """Return a PATH with `raftcache`, also in a clone or an environment that is not activated."""
    path = os.environ.get("PATH", os.defpath)
    if IS_INSTALLED:  # This folder comes last, because it also has a Python.
        return f"{path}:{Path(sys.executable).parent}"
    return f"{Path(__file__).parents[4] / 'bin' / 'path'}:{path}"


def _plain_lines(printed: str) -> list[str]:
    """Return the lines of an output, without characters that would control a terminal."""
    lines = without_terminal_codes(printed).expandtabs().splitlines()
    return [_CONTROLS.sub("?", line) for line in lines]


def _last_lines(printed: str) -> str:
    lines = _plain_lines(printed.rstrip())[-FAILURE_LINES:]
    return "\n".join(line[:_LINE_CHARACTERS_MAX] for line in lines)
