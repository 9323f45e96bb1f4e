"""`up --foreground`: prints the logs for as long as the cluster lives, and stops it on a signal.

A container ends with this command, and repairs need a running container. So the command outlasts
broken nodes and deliberate stops, but not a crash of supervisord, which a restart repairs.
"""

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NoReturn

from raftcache.common.system.process_state import Process, is_alive
from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from ..errors import EXIT_OK, NoCluster, OrchestratorError, TryAgain
from ..hosting.folder.logs import POLL_SECONDS, LogFollower, logging_programs
from ..hosting.folder.paths import Paths
from ..hosting.folder.state import load, locked
from ..hosting.lifecycle.start import StartResult
from ..hosting.lifecycle.stop import stop_cluster
from . import first_process
from .commands.down import report_stop
from .console import Console, printable

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_DOWN_POLL_SECONDS = 1.0


class Foreground:
    """Accompanies a cluster from its start to its end."""

    def __init__(self, console: Console, paths: Paths, *, plaintext: bool) -> None:
        self._console = console
        self._paths = paths
        self._is_container = plaintext or first_process.container_ends_with_command
        self._logs = LogFollower(paths)

    def run(self, start: Callable[..., StartResult], report: Callable[[StartResult], None]) -> int:
        """Return the exit code. ``start`` is ``start_cluster`` with the user's arguments.

        Raises:
            OrchestratorError: no node was started, or supervisord has crashed.
        """
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
        try:
            self._start(start, report)
        except KeyboardInterrupt:
            self._stop()
            raise
        while True:
            with suppress(KeyboardInterrupt, BrokenPipeError):
                self._stay()
            self._console.note("")
            try:
                return self._stop()
            except OrchestratorError as error:
                if not self._is_container:
                    raise
                self._print_error(error)  # The end of the container would kill the nodes.
                for number in _SIGNALS:
                    signal.signal(number, signal.default_int_handler)

    def _start(
        self, start: Callable[..., StartResult], report: Callable[[StartResult], None]
    ) -> None:
        launched = threading.Event()
        try:
            with self._printing_logs():
                result = start(on_launch=launched.set)
            report(result)
        except OrchestratorError as error:
            if not launched.is_set():
                raise
            self._print_error(error)

    def _stay(self) -> NoReturn:
        note = self._console.note
        self._console.say_now("")  # Flushes the report.
        if self._is_container:
            note(f"docker exec -it CONTAINER {PROGRAM_NAME} COMMAND   runs a command inside")
        note("showing logs; Ctrl-C takes the cluster down")
        while True:
            supervisor = self._supervisor()
            if supervisor is None:
                note(f"the cluster was taken down;\n  {PROGRAM} up   starts it again")
            while supervisor is None:
                self._print_logs(_DOWN_POLL_SECONDS)
                supervisor = self._supervisor()
            while is_alive(supervisor):
                self._print_logs(POLL_SECONDS)
            self._print_logs(POLL_SECONDS)
            self._require_deliberate_stop()

    def _supervisor(self) -> Process | None:
        """Return the supervisord that should be running. A deliberate stop removes its record."""
        with suppress(OrchestratorError, OSError):  # A wipe may be deleting the files.
            if state := load(self._paths):
                return state.supervisor
        return None

    def _require_deliberate_stop(self) -> None:
        """Raise NoCluster if supervisord has crashed, and no command is busy with the cluster."""
        paths = self._paths
        if not paths.state.is_dir():
            raise NoCluster(f"supervisord has ended, and {paths.state} is gone")
        with suppress(TryAgain), locked(paths, "up", seconds=0):
            state = load(paths)
            if state and state.supervisor and not is_alive(state.supervisor):
                again = "docker restart CONTAINER" if self._is_container else f"{PROGRAM} up"
                raise NoCluster(
                    "supervisord has ended unexpectedly, and the nodes end with it",
                    hint=f"{again}   starts the cluster again",
                )

    def _stop(self) -> int:
        """Stop the cluster, if there is one. A second Ctrl-C does not interrupt that."""
        for number in _SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        with suppress(NoCluster):
            stopped = stop_cluster(self._paths, notify=self._console.note)
            return report_stop(self._console, stopped)
        return EXIT_OK

    @contextmanager
    def _printing_logs(self) -> Iterator[None]:
        """Print the logs in a thread while the block runs."""
        done = threading.Event()

        def print_until_done() -> None:
            with suppress(OSError):  # The main thread gets the same error with its next line.
                while not done.wait(POLL_SECONDS):
                    self._print_logs(0)
                self._print_logs(0)

        thread = threading.Thread(target=print_until_done, daemon=True)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def _print_logs(self, idle_seconds: float) -> None:
        """Print the new lines, or wait if there are none."""
        lines = self._logs.new_lines(logging_programs(self._paths))
        for name, line in lines:
            self._console.say_now(f"{name} | {printable(line.encode())}")
        if not lines:
            time.sleep(idle_seconds)

    def _print_error(self, error: OrchestratorError) -> None:
        self._console.error(error.code, error.message, error.hint, error.exit_code)
