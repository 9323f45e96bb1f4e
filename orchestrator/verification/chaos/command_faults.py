"""Injects the faults of a scenario while a command of the user runs, and reports what happened."""

import secrets
import shlex
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import msgspec

from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.temporary import TemporaryCluster
from ..report.report import Run, write_report
from .analysis import describe, describe_end
from .event_log import EventLog
from .faults import Fault, FaultInjector, drive
from .html_report import REPORT, faults_of_report
from .results import make_folder
from .scenario import Scenario, chance_of_targets, plan


class CommandFaults:
    """The faults and events of one run. The report shows no operations: it does not see them.

    Enter it before the cluster starts, to record the first election, too.
    """

    def __init__(
        self, site: TemporaryCluster, scenario: Scenario, say: Callable[[str], None]
    ) -> None:
        self._site = site
        self._scenario = scenario
        self._say = say
        self._seed = secrets.randbelow(1_000_000) if scenario.seed is None else scenario.seed
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 - closed by __exit__
        self._log = EventLog(site.events, self._file)
        self._began_ms = 0.0
        self._faults: list[Fault] = []

    def __enter__(self) -> Self:
        """Begin to record events."""
        self._log.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Stop recording."""
        self._log.stop()
        self._file.close()

    def inject(self, goes_on: Callable[[], bool]) -> None:
        """Carry out the steps of the scenario while the command runs, and undo them."""
        self._began_ms = time.monotonic() * 1_000
        self._say(f"{self._scenario.name}, seed {self._seed}")
        faults = FaultInjector(
            self._site.cluster, chance_of_targets(self._seed), self._tell_of_fault
        )
        self._faults = faults.faults
        with CleanupStack(signals=False) as undoing:
            undoing.callback(faults.undo_all)
            drive(
                faults,
                plan(self._scenario, self._seed),
                began_ms=self._began_ms,
                end_ms=self._scenario.duration_ms,
                go_on=lambda _now_ms: goes_on(),
            )

    def _tell_of_fault(self, fault: Fault) -> None:
        now_s = time.monotonic() - self._began_ms / 1_000
        if fault.undone_ms is not None:
            self._say(f"{now_s:7.2f} s  {describe_end(fault)}")
        else:
            self._say(f"{now_s:7.2f} s  {describe(fault)}")

    def write_report(self, runs: Path, command: Sequence[str], code: int) -> Path:
        """Write the report into a new folder in ``runs``; return its path.

        Raises:
            BadConfiguration: the folder can't be created.
            OSError: the report can't be written.
        """
        ended_ms = time.monotonic() * 1_000
        self._log.stop()
        self._file.seek(0)
        events = [*map(msgspec.json.decode, self._file.readlines())]
        path = make_folder(runs, self._scenario.name) / REPORT
        write_report(path, self._run(events, command, code, ended_ms))
        return path

    def _run(
        self, events: Sequence[dict[str, Any]], command: Sequence[str], code: int, ended_ms: float
    ) -> Run:
        facts: Iterable[tuple[str, str]] = (
            ("faults", str(sum(not fault.skipped for fault in self._faults))),
            ("duration", f"{(ended_ms - self._began_ms) / 1_000:.1f} s"),
            ("command", shlex.join(command)),
        )
        return Run(
            title=f"{self._scenario.name}, seed {self._seed}",
            state="violated" if code else "ok",
            sentence=f"The command ended with exit code {code}.",
            facts=[*facts],
            nodes=[*self._site.endpoints],
            began_ms=self._began_ms,
            ended_ms=ended_ms,
            operations=(),
            events=events,
            faults=[*faults_of_report(self._faults, ended_ms)],
        )
