"""`up --foreground`: prints the logs for as long as the cluster lives, and stops it on a signal.

A container ends with this command, and repairs need a running container. So the command outlasts
broken nodes and deliberate stops, but not a crash of supervisord, which a restart repairs.
"""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NoReturn

import msgspec

from raftcache.common.system.process_state import Process, is_alive
from raftcache.common.system.working_folders import folder_of
from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from ..errors import EXIT_OK, NoCluster, OrchestratorError, TryAgain
from ..hosting.folder.logs import POLL_SECONDS, LogFollower, logging_programs
from ..hosting.folder.paths import Paths
from ..hosting.folder.state import ClusterState, load, locked
from ..hosting.lifecycle.start import StartResult
from ..hosting.lifecycle.stop import stop_cluster
from ..hosting.supervision.schedulers import SchedulerBlocked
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
        self._supervisor: Process | None = None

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
        self._find_supervisor()
        self._console.say_now("")  # Flushes the report.
        if self._is_container:
            note(f"docker exec -it CONTAINER {PROGRAM_NAME} COMMAND   runs a command inside")
        note("showing logs; Ctrl-C takes the cluster down")
        while True:
            while self._supervisor and is_alive(self._supervisor):
                self._follow_folder()
                self._print_logs(POLL_SECONDS)
            self._require_deliberate_stop()
            if not self._find_supervisor():
                note(f"the cluster was taken down;\n  {PROGRAM} up   starts it again")
                while not self._find_supervisor():
                    self._print_logs(_DOWN_POLL_SECONDS)

    def _find_supervisor(self) -> bool:
        """Return whether a supervisord should be running. A deliberate stop removes its record."""
        self._supervisor = None
        with suppress(OrchestratorError, OSError):  # A wipe may be deleting the files.
            if state := load(self._paths):
                self._supervisor = state.supervisor
        return self._supervisor is not None

    def _follow_folder(self) -> None:
        """Use the new name of a state folder that was renamed."""
        supervisor = self._supervisor
        run = folder_of(supervisor.pid) if supervisor and is_alive(supervisor) else None
        if run and not (run.deleted or run.foreign or self._paths.state.exists()):
            self._paths = Paths(run.path.parent, None)
            self._logs = LogFollower(self._paths)

    def _require_deliberate_stop(self) -> None:
        """Wait until no command is busy with the cluster; raise NoCluster after a crash."""
        while True:
            self._print_logs(POLL_SECONDS)
            with suppress(TryAgain):
                if not self._has_crashed():
                    return
                again = "docker restart CONTAINER" if self._is_container else f"{PROGRAM} up"
                raise NoCluster(
                    "supervisord has ended unexpectedly, and the nodes end with it",
                    hint=f"{again}   starts the cluster again",
                )

    def _has_crashed(self) -> bool:
        """Judge by what `down` leaves: a state without supervisord, or nothing after a wipe."""
        paths = self._paths
        if not paths.lock.exists():  # In a deleted folder, `down` leaves no trace.
            return not self._has_exited_normally()
        with locked(paths, "up", seconds=0):
            try:
                state = msgspec.json.decode(paths.cluster_json.read_bytes(), type=ClusterState)
            except (OSError, msgspec.DecodeError):
                return paths.conf.exists()
            return state.supervisor is not None and not is_alive(state.supervisor)

    def _has_exited_normally(self) -> bool:
        """Return False also if that is unknown, because another command had started supervisord."""
        with suppress(ChildProcessError):
            return self._supervisor is not None and os.waitpid(self._supervisor.pid, 0)[1] == 0
        return False

    def _stop(self) -> int:
        """Stop the cluster, if there is one. A second Ctrl-C does not interrupt that."""
        for number in _SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        self._follow_folder()
        while True:
            try:
                stopped = stop_cluster(self._paths, at_once=True, notify=self._console.note)
            except NoCluster:
                return EXIT_OK
            except SchedulerBlocked as error:
                if not self._is_container:
                    raise
                self._print_error(error)  # Docker sends no second signal, so try again.
            else:
                return report_stop(self._console, stopped)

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
