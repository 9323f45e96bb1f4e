"""Prints a run at 80 columns: a line for each event, the progress, and the report.

Events and the report go to stdout. The progress goes to stderr, where it overwrites itself on a
terminal. Times count from the start of the load, as in the results; earlier lines have none.
"""

import bisect
import sys
import textwrap
import threading
import time
from collections.abc import Callable
from itertools import filterfalse
from operator import itemgetter
from typing import Any

from raftcache.common.text.names import join_names
from raftcache.monitoring.narration.elections import Election
from raftcache.monitoring.narration.sentences import narrate_repair

from ....display import counted, from_here
from ...report.narration import after_fault
from ..injection.record import Fault, whole_ms_now
from ..injection.step_commands import is_success
from ..load.recording import HistoryRecorder
from ..scenario import CAPTION_ONLY, REVERSIBLE_FAULTS, Scenario, ScheduledStep
from .analysis import Judgement, describe_expectation, quote_output
from .descriptions import (
    describe,
    describe_disk,
    describe_end,
    describe_length,
    describe_wait,
    is_end_news,
)
from .html_report import REPORT, faults_of_report
from .results import COMMANDS_LOG, WIDTH, Results, summary_row, summary_rows

WINDOWS_SHOWN = 15
_INDENT = 11
_PROGRESS_SECONDS_TERMINAL = 0.2
_PROGRESS_SECONDS_FILE = 5.0
_CLEAR_LINE = "\r\x1b[K"


class Printer:
    """Prints a run while it goes on, and its results. The methods are called from two threads.

    Args:
        paint: returns a text in a colour.
        lines: False prints only the progress.
    """

    def __init__(self, paint: Callable[[str, str], str], *, lines: bool = True) -> None:
        self._paint = paint
        self._lines = lines
        self._zero_ms = float("inf")
        self._terminal = sys.stderr.isatty()
        self._progress_at = 0.0
        self._has_load = True
        self._faults: list[Fault] = []
        """The faults since the last election."""
        self._announced = ""
        """The caption of the next step, if a prompt has shown it."""
        self._waiting: list[tuple[float, list[str]]] = []
        """Lines with their times, in order. Earlier events may still arrive."""
        self._complete_ms = float("inf")
        self._is_pipe_closed = False
        self._lock = threading.RLock()

    def begin(self, scenario: Scenario, seed: int) -> None:
        """Print what the run consists of."""
        self._zero_ms = float("inf")  # elections before the load are not printed
        self._faults = []
        load = scenario.load
        rate = "as fast as they can" if load.rate is None else f"{load.rate:g} operations/s"
        head = f"{scenario.name}, seed {seed}"
        self._has_load = bool(load.clients)
        clients = f"{counted(load.clients, 'client')}, {rate}" if load.clients else "no load"
        what = f"{counted(scenario.nodes, 'node')}, {clients}, {describe_length(scenario)}"
        self._print([self._paint(head, "bold") + f": {what}"])
        self._print(
            textwrap.wrap(scenario.about, WIDTH - 2, initial_indent="  ", subsequent_indent="  ")
        )
        self._print([""])

    def load_started(self, at_ms: float) -> None:
        """Count times from now on."""
        self._zero_ms = at_ms
        self._line(at_ms, "the load starts" if self._has_load else "the scenario starts")

    def event(self, event: dict[str, Any]) -> None:
        """Print the repair of a log. The demo prints further events."""
        if (repair := narrate_repair(event)) and repair.at_ms >= self._zero_ms:
            self._line(repair.at_ms, repair.text)

    def fault(self, fault: Fault) -> None:
        """Print a fault, or its end."""
        if fault.undone_ms is not None:
            if is_end_news(fault):
                self._line(fault.undone_ms, describe_end(fault))
            return
        if fault.skipped:
            self._line(fault.at_ms, describe(fault))
            return
        if waited := describe_wait(fault):
            self._line(fault.at_ms, f"the next step has {waited}")
        caption = "" if fault.caption == self._announced else fault.caption
        if fault.action != CAPTION_ONLY:
            self._faults.append(fault)
            self._insert(fault.at_ms, self._step_parts(fault, caption))
        elif caption:
            self._line(fault.at_ms, caption, "cyan")
        for words in fault.damage.values():
            self._line(fault.at_ms, words)

    def _step_parts(self, fault: Fault, caption: str) -> list[str]:
        """Return a step with its caption, which continues below if it does not fit."""
        step = describe(fault)
        if not caption:
            names = {",".join(fault.targets), fault.words}
            is_plain = fault.action in {"add", "run", "sleep"} or fault.selector in names
            return self._wrap(step if is_plain else f"{step}  [{fault.selector}]", "bold")
        head, tail = self._wrap(f"{step}:", "bold"), self._wrap(caption, "cyan")
        fits = len(f"{step}: {caption}") <= WIDTH - _INDENT
        return [" ".join(head + tail)] if fits else head + tail

    def output(self, lines: list[str]) -> None:
        """Print lines of the command of a step, without wrapping them."""
        self._insert(whole_ms_now(), lines)

    def election(self, election: Election) -> None:
        """Print who was elected, and how long after a fault."""
        if election.won_ms < self._zero_ms:
            return
        after = after_fault(election, faults_of_report(self._faults, election.won_ms))
        self._faults = [fault for fault in self._faults if fault.at_ms > election.won_ms]
        votes = f", by the votes of {join_names(election.votes)}" if election.votes else ""
        self._line(
            election.won_ms, f"{election.leader} leads in term {election.term}{votes}{after}"
        )

    def say(self, text: str) -> None:
        """Print a line with the time of now."""
        self._line(whole_ms_now(), text)

    def prompt(self, text: str, caption: str = "") -> None:
        """Ask the user for something, after a caption, also if no other lines are printed."""
        self._announced = caption
        if self._lines:
            self._insert(whole_ms_now(), self._wrap(caption, "cyan") + self._wrap(text, "yellow"))
        else:
            sys.stderr.write(f"{caption}\n{text}\n".lstrip())

    def print_until(self, at_ms: float) -> None:
        """Print the lines up to this time. Later ones wait for the next call."""
        with self._lock:
            self._complete_ms = at_ms
            count = bisect.bisect_right(self._waiting, at_ms, key=itemgetter(0))
            due = [line for _, lines in self._waiting[:count] for line in lines]
            del self._waiting[:count]
            self._print(due)

    def progress(
        self, recorder: HistoryRecorder, seconds: float, total_seconds: float | None
    ) -> None:
        """Print the progress from time to time; called about ten times a second."""
        every = _PROGRESS_SECONDS_TERMINAL if self._terminal else _PROGRESS_SECONDS_FILE
        now = time.monotonic()
        if now - self._progress_at < every:
            return
        self._progress_at = now
        text = f"{seconds:7.1f} s" + (f"  of {total_seconds:g} s" if total_seconds else "")
        if self._has_load:
            text += f": {recorder.acknowledged:,} writes acknowledged, {recorder.unknown:,} unknown"
        with self._lock:
            sys.stderr.write(f"{_CLEAR_LINE}{text}" if self._terminal else f"{text}\n")
            sys.stderr.flush()

    def report(self, results: Results) -> None:
        """Print the report."""
        rows = summary_rows(results, windows_max=WINDOWS_SHOWN)
        if results.folder.exists():
            rows += summary_row("picture", "", from_here(results.folder / REPORT))
        if (results.folder / COMMANDS_LOG).exists():
            rows += summary_row("output", "", from_here(results.folder / COMMANDS_LOG))
        self._print(["", *rows, ""])
        self._print(self._verdict(results.judgement))
        for expectation in filterfalse(is_success, results.expectations):
            lines = textwrap.wrap(describe_expectation(expectation), WIDTH - 2)
            self._print(
                [f"  {self._paint(line, 'green' if expectation.met else 'red')}" for line in lines]
            )
            self._print(quote_output(expectation))

    def _verdict(self, judgement: Judgement) -> list[str]:
        colour = {"ok": "green", "violated": "red"}.get(judgement.verdict, "yellow")
        parts = [judgement.sentence]
        if len(judgement.violations) > 1:
            parts = ["VIOLATED:", *(f"- {violation}" for violation in judgement.violations)]
            parts += [judgement.coverage.failure_sentence, judgement.coverage.sentence]
        lines = [
            line
            for part in parts
            for line in textwrap.wrap(
                part, WIDTH - 2, subsequent_indent="  " * part.startswith("- ")
            )
        ]
        return [f"  {self._paint(line, colour)}" for line in lines]

    def _line(self, at_ms: float, text: str, colour: str = "", remark: str = "") -> None:
        parts = self._wrap(text, colour) or [""]
        if remark:
            parts.append(self._paint(remark, "dim"))
        self._insert(at_ms, parts)

    def _wrap(self, text: str, colour: str) -> list[str]:
        parts = textwrap.wrap(text, WIDTH - _INDENT)
        return [self._paint(part, colour) for part in parts] if colour else parts

    def _insert(self, at_ms: float, parts: list[str]) -> None:
        times = [self._time(at_ms), *[""] * (len(parts) - 1)]
        lines = [f"{at:>9}  {part}" for at, part in zip(times, parts, strict=True)]
        with self._lock:
            bisect.insort(self._waiting, (at_ms, lines), key=itemgetter(0))
            self.print_until(self._complete_ms)

    def _time(self, at_ms: float) -> str:
        return "" if at_ms < self._zero_ms else f"{(at_ms - self._zero_ms) / 1_000:7.3f} s"

    def _print(self, lines: list[str]) -> None:
        if self._lines and lines:
            try:
                self._write(lines)
            except BrokenPipeError:
                self._is_pipe_closed = True
        # The next line of the main thread ends the run; the event log must continue.
        if self._is_pipe_closed and threading.current_thread() is threading.main_thread():
            self._lines = self._is_pipe_closed = False  # Lines of the clean-up must not end it.
            raise BrokenPipeError

    def _write(self, lines: list[str]) -> None:
        with self._lock:
            if self._terminal:
                sys.stderr.write(_CLEAR_LINE)
                sys.stderr.flush()
            sys.stdout.write("".join(f"{line}\n" for line in lines))
            sys.stdout.flush()


def timeline(scenario: Scenario, planned: list[ScheduledStep]) -> list[str]:
    """Return the steps with their times, for ``--dry-run``. Sequences stay together."""
    lines: list[str] = []
    began = {due.step.sequence: at for at, due in reversed(list(enumerate(planned)))}
    places = [
        began[due.step.sequence] if due.step.sequence else at for at, due in enumerate(planned)
    ]
    for _, planned_step in sorted(zip(places, planned, strict=True), key=itemgetter(0)):
        step = planned_step.step
        until = ""
        if step.for_ms is not None and step.follows:
            until = f"   undone after {step.for_ms / 1_000:.2f} s"
        elif step.for_ms is not None:
            end_s = (planned_step.at_ms + step.for_ms) / 1_000
            late = planned_step.at_ms + step.for_ms >= scenario.duration_ms
            until = "   undone at the end" if late else f"   undone at {end_s:.2f} s"
        elif step.action in REVERSIBLE_FAULTS:
            until = "   undone at the end"
        when = "when ready" if step.when_ready else ""
        details = [step.file, step.how, describe_disk(step.disk), when]
        what = ", ".join([f"{step.action} {step.selector}".rstrip(), *filter(None, details)])
        at = "then" if step.follows and lines else f"{planned_step.at_ms / 1_000:.2f} s"
        lines.append(f"{at:>9}  {what}{until}")
        lines += [" " * _INDENT + line for line in textwrap.wrap(step.caption, WIDTH - _INDENT)]
    at = "then" if scenario.seconds is None else f"{scenario.seconds:.2f} s"
    return [*lines, f"{at:>9}  the end: undo all faults, and wait for all nodes"]
