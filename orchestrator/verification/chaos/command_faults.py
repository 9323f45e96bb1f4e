"""Injects the faults of a scenario while a command of the user runs, and reports what happened."""

import secrets
import shlex
import time
from collections.abc import Callable, Sequence
from itertools import filterfalse
from pathlib import Path
from typing import Self

from ...display import counted
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, EXIT_UNKNOWN
from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.lifecycle.disk_control import warn_of_delays
from ...hosting.temporary import TemporaryCluster
from ..report.report import Expectation, Run, write_report
from .injection.agenda import Agenda
from .injection.damaged_nodes import DamagedNodes
from .injection.faults import HEAL_SECONDS_MAX, FaultInjector
from .injection.record import Fault
from .injection.schedule import drive
from .injection.step_commands import StepCommands, is_success
from .reporting.analysis import (
    Coverage,
    compare,
    count_injected,
    coverage_of,
    describe_expectation,
    quote_output,
)
from .reporting.descriptions import describe, describe_end, describe_wait, is_end_news
from .reporting.event_log import EventLog
from .reporting.html_report import REPORT, faults_of_report, skipped_steps
from .reporting.outages import record_starts
from .reporting.results import make_folder, write_commands_log
from .scenario import CAPTION_ONLY, Scenario, plan, random_for_targets


class CommandFaults:
    """The faults and events of one run. The report shows no operations: it does not see them.

    Entering it starts the cluster, so that the first election is recorded, too.
    """

    def __init__(
        self, site: TemporaryCluster, scenario: Scenario, say: Callable[[str], None]
    ) -> None:
        self._site = site
        self._scenario = scenario
        self._say = say
        self._seed = secrets.randbelow(1_000_000) if scenario.seed is None else scenario.seed
        self._log = EventLog()
        self._commands = StepCommands(self._tell_of_output)
        self._began_ms = 0.0
        self._faults: list[Fault] = []
        self.expectations: list[Expectation] = []
        self.coverage = Coverage()

    def __enter__(self) -> Self:
        """Begin to record events, and start the cluster."""
        site = self._site
        try:
            site.up(lambda: self._log.start(site.events_up_to(self._scenario.last_node)))
        except BaseException:
            self._log.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Stop recording."""
        self._log.stop()

    @property
    def injected(self) -> int:
        """How many faults were injected."""
        return count_injected(self._faults)

    def exit_code(self, code: int) -> int:
        """Return the exit code of the run, after :meth:`judge`. A failed command keeps its own."""
        if code != EXIT_OK:
            return code
        if self.coverage.failures or not all(expectation.met for expectation in self.expectations):
            return EXIT_CHECK_FAILED
        return EXIT_UNKNOWN if self.coverage.doubt else EXIT_OK

    def inject(self, goes_on: Callable[[], bool], is_cancelled: Callable[[], bool]) -> None:
        """Carry out the steps of the scenario while the command runs, and undo them."""

        def go_on(_now_ms: float) -> bool:
            self._commands.show_output()
            return goes_on()

        self._began_ms = time.monotonic() * 1_000
        self._say(f"{self._scenario.name}, seed {self._seed}")
        rules = [step.disk for step in self._scenario.steps]
        for warning in warn_of_delays(rules, self._site.cluster.state.durability):
            self._say(f"warning: {warning}")
        faults = FaultInjector(
            self._site.cluster,
            random_for_targets(self._seed),
            self._tell_of_fault,
            self._log.add_fault,
            run=lambda command: self._commands.start(command, self._site.environment),
            damaged_nodes=DamagedNodes(self._site, self._tell_now, self._log.add_repair),
        )
        self._faults = faults.faults
        with CleanupStack(signals=False) as undoing:
            undoing.callback(self._commands.close)
            undoing.callback(faults.undo_all)
            drive(
                faults,
                Agenda(self._scenario, plan(self._scenario, self._seed), self._commands),
                began_ms=self._began_ms,
                go_on=go_on,
                notify=self._say,
            )
            faults.undo_all()
            faults.await_repairs(HEAL_SECONDS_MAX, goes_on)
            self._commands.wait(lambda: not is_cancelled())

    def judge(self) -> None:
        """End the recording, and say whether the run has tested what the scenario asks for."""
        self._log.stop()
        limits = self._scenario.expect
        elections = sum(election.won_ms >= self._began_ms for election in self._log.elections)
        record_starts(self._faults, self._log.events, time.monotonic() * 1_000)
        self.coverage = coverage_of(plan(self._scenario, self._seed), self._faults, "the command")
        compared = compare(limits, elections=elections, skipped_steps=self.coverage.skipped)
        self.expectations = [*compared, *self._commands.expectations]
        for expectation in filterfalse(is_success, self.expectations):
            self._say("\n".join([describe_expectation(expectation), *quote_output(expectation)]))
        if limits != limits.without_requests():
            self._say(
                "warning: max_unavailable and max_failed_requests were not checked, because the "
                "requests of the command are not recorded"
            )
        self._say(self._verdict())

    def _verdict(self) -> str:
        """Say what the run has tested."""
        if self.coverage.failures:
            tested = self.coverage.failure_sentence
        elif self.coverage.doubt:
            tested = f"UNKNOWN: {self.coverage.doubt}."
        elif self.injected:
            verb = "was" if self.injected == 1 else "were"
            tested = f"{counted(self.injected, 'fault')} {verb} injected."
        else:
            tested = "The scenario has no faults."
        return f"{tested} {self.coverage.sentence}".rstrip()

    def _tell_of_fault(self, fault: Fault) -> None:
        if fault.undone_ms is not None:
            if is_end_news(fault):
                self._tell(fault.undone_ms, describe_end(fault))
            return
        waited = describe_wait(fault)
        step = describe(fault) + (f"; it {waited}" if waited else "")
        if fault.caption and not fault.skipped:
            step = fault.caption if fault.action == CAPTION_ONLY else f"{step}: {fault.caption}"
        self._tell(fault.at_ms, step)
        for words in fault.damage.values():
            self._tell(fault.at_ms, words)

    def _tell_of_output(self, lines: list[str]) -> None:
        for line in lines:
            self._tell_now(line)

    def _tell_now(self, words: str) -> None:
        self._tell(time.monotonic() * 1_000, words)

    def _tell(self, at_ms: float, words: str) -> None:
        self._say(f"{max(0.0, at_ms - self._began_ms) / 1_000:7.2f} s  {words}")

    def write_report(self, runs: Path, command: Sequence[str], code: int, output: str) -> Path:
        """Write the report into a new folder in ``runs``; return its path.

        Raises:
            BadConfiguration: the folder can't be created.
            OSError: the report can't be written.
        """
        ended_ms = time.monotonic() * 1_000
        has_failed = code or self.coverage.failures
        run = Run(
            title=f"{self._scenario.name}, seed {self._seed}",
            state="violated" if has_failed else "unknown" if self.coverage.doubt else "ok",
            sentence=f"The command ended with exit code {code}. {self._verdict()}",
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
            faults=list(faults_of_report(self._faults, ended_ms)),
            skipped=skipped_steps(self._faults),
        )
        path = make_folder(runs, self._scenario.name) / REPORT
        write_report(path, run)
        write_commands_log(path.parent, self._commands.output)
        return path
