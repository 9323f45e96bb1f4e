"""Injects the faults of a scenario while a command of the user runs, and reports what happened."""

import secrets
import shlex
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.temporary import TemporaryCluster
from ..report.report import Expectation, Run, write_report
from .injection.faults import Fault, FaultInjector, drive
from .injection.step_commands import StepCommands
from .reporting.analysis import compare, describe, describe_end, describe_expectation
from .reporting.event_log import EventLog
from .reporting.html_report import REPORT, faults_of_report, skipped_steps
from .reporting.results import make_folder
from .scenario import REPAIRS, Scenario, plan, random_for_targets

_NO_FAULTS = {*REPAIRS, "run"}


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
        self._log = EventLog(site.events_up_to(scenario.last_node))
        self._commands = StepCommands(site.environment)
        self._began_ms = 0.0
        self._faults: list[Fault] = []
        self.expectations: list[Expectation] = []

    def __enter__(self) -> Self:
        """Begin to record events."""
        self._log.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop recording."""
        self._log.stop()

    @property
    def injected(self) -> int:
        """How many faults were injected."""
        return sum(not fault.skipped and fault.action not in _NO_FAULTS for fault in self._faults)

    def inject(self, goes_on: Callable[[], bool], is_cancelled: Callable[[], bool]) -> None:
        """Carry out the steps of the scenario while the command runs, and undo them."""
        self._began_ms = time.monotonic() * 1_000
        self._say(f"{self._scenario.name}, seed {self._seed}")
        faults = FaultInjector(
            self._site.cluster,
            random_for_targets(self._seed),
            self._tell_of_fault,
            self._log.add_fault,
            run=self._commands.start,
        )
        self._faults = faults.faults
        with CleanupStack(signals=False) as undoing:
            undoing.callback(self._commands.close)
            undoing.callback(faults.undo_all)
            drive(
                faults,
                plan(self._scenario, self._seed),
                began_ms=self._began_ms,
                end_ms=self._scenario.duration_ms,
                go_on=lambda _now_ms: goes_on(),
            )
            faults.undo_all()
            self._commands.wait(lambda: not is_cancelled())

    def judge(self) -> None:
        """End the recording, and say whether the run has tested what the scenario asks for."""
        self._log.stop()
        limits = self._scenario.expect
        elections = sum(election.won_ms >= self._began_ms for election in self._log.elections)
        self.expectations = [*compare(limits, elections=elections), *self._commands.expectations]
        for expectation in self.expectations:
            self._say(describe_expectation(expectation))
        if limits.max_unavailable_ms is not None or limits.max_failed_requests is not None:
            self._say(
                "warning: max_unavailable and max_failed_requests were not checked, because the "
                "requests of the command are not recorded"
            )
        if not self.injected:
            self._say(f"warning: {self._without_faults()}")

    def _without_faults(self) -> str:
        planned = plan(self._scenario, self._seed)
        first = next(
            (
                planned_step
                for planned_step in planned
                if planned_step.step.action not in _NO_FAULTS
            ),
            None,
        )
        if first is None:
            why = "the scenario has none"
        elif any(fault.action not in _NO_FAULTS for fault in self._faults):
            why = "all were skipped"
        else:
            what = "step" if first is planned[0] else "fault"
            why = f"the command ended before the first {what}, at {first.at_ms / 1_000:g} s"
        return f"no fault was injected: {why}"

    def _tell_of_fault(self, fault: Fault) -> None:
        now_s = time.monotonic() - self._began_ms / 1_000
        words = describe(fault) if fault.undone_ms is None else describe_end(fault)
        self._say(f"{now_s:7.2f} s  {words}")

    def write_report(self, runs: Path, command: Sequence[str], code: int, output: str) -> Path:
        """Write the report into a new folder in ``runs``; return its path.

        Raises:
            BadConfiguration: the folder can't be created.
            OSError: the report can't be written.
        """
        ended_ms = time.monotonic() * 1_000
        warning = "" if self.injected else f", but {self._without_faults()}"
        run = Run(
            title=f"{self._scenario.name}, seed {self._seed}",
            state="violated" if code else "ok" if self.injected else "unknown",
            sentence=f"The command ended with exit code {code}{warning}.",
            about=self._scenario.about,
            expectations=self.expectations,
            output=output + self._commands.output,
            facts=[
                ("faults", str(self.injected)),
                ("duration", f"{(ended_ms - self._began_ms) / 1_000:.1f} s"),
                ("command", shlex.join(command)),
            ],
            nodes=[f"n{number}" for number in range(1, self._scenario.nodes + 1)],
            began_ms=self._began_ms,
            ended_ms=ended_ms,
            operations=(),
            events=self._log.events,
            faults=[*faults_of_report(self._faults, ended_ms)],
            skipped=skipped_steps(self._faults),
        )
        path = make_folder(runs, self._scenario.name) / REPORT
        write_report(path, run)
        return path
