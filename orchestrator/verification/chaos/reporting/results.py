"""The results of a run, and its folder: ``runs/<stamp>-<name>/``.

It has the scenario (``scenario.yaml``), every operation (``history.jsonl``), the events
(``events.jsonl``), the report for programs (``results.json``) and for people (``summary.md``), and
the logs of the nodes (``logs/``). Git ignores the folder of all runs.
"""

import re
import textwrap
import time
import unicodedata
from collections.abc import Sequence
from itertools import filterfalse
from pathlib import Path
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME
from raftcache.monitoring.narration.elections import Election

from ....display import counted, shell_word
from ....errors import EXIT_CHECK_FAILED, EXIT_OK, EXIT_UNKNOWN, BadConfiguration
from ....files import format_json, write_private
from ....hosting.folder.paths import Paths
from ...checker.summary import Writes
from ...report.report import Expectation
from ..injection.record import Fault
from ..injection.step_commands import is_success
from .analysis import Judgement, describe_expectation, quote_output
from .descriptions import describe, describe_course, describe_wait
from .outages import Periods, Window

SCHEMA = 1
WIDTH = 79
RUNS = "runs"
SCENARIO = "scenario.yaml"
HISTORY = "history.jsonl"
EVENTS = "events.jsonl"
RESULTS = "results.json"
SUMMARY = "summary.md"
LOGS = "logs"
COMMANDS_LOG = f"{LOGS}/commands.log"
_EXIT_CODES = {"ok": EXIT_OK, "violated": EXIT_CHECK_FAILED, "unknown": EXIT_UNKNOWN}


class Results(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one run."""

    name: str
    seed: int
    nodes: int
    folder: Path
    seconds: float
    """Duration of the load; all other times count from its start."""
    began_ms: float
    judgement: Judgement
    contradictions: int
    """How many of the judgement's violations show answers that are not linearizable."""
    writes: Writes
    longest_gap_ms: float
    """The longest time without an acknowledged write."""
    windows: list[Window]
    elections: list[Election]
    faults: list[Fault]
    healed_s: float | None
    """How long the cluster took to recover after the last step; None: it did not."""
    expectations: Sequence[Expectation] = ()
    shortfall: str = ""
    """The rate of the load in words, if it was much lower than planned."""
    has_load: bool = True
    pauses_ms: Periods = ()
    """The periods in which the load was not recorded, on CLOCK_MONOTONIC."""

    @property
    def missed(self) -> list[str]:
        """The expectations that were missed, in words."""
        return [
            describe_expectation(expectation)
            for expectation in self.expectations
            if not expectation.met
        ]

    @property
    def exit_code(self) -> int:
        """0; 1 for a violation or a missed expectation; 2 if the verdict is unknown."""
        return EXIT_CHECK_FAILED if self.missed else _EXIT_CODES[self.judgement.verdict]

    def as_json(self) -> dict[str, Any]:
        """Return the document for results.json."""
        return {
            "schema": SCHEMA,
            "name": self.name,
            "seed": self.seed,
            "nodes": self.nodes,
            "seconds": round(self.seconds, 3),
            "sentence": self.judgement.sentence,
            **msgspec.to_builtins(self.judgement),
            **msgspec.to_builtins(self.writes),
            "longest_gap_ms": self.longest_gap_ms,
            **({} if self.has_load else dict.fromkeys(("lost", "twice", "longest_gap_ms"))),
            "unavailable": msgspec.to_builtins(self.windows),
            "elections": [self._election(election) for election in self.elections],
            "faults": [self._fault(fault) for fault in self.faults],
            "healed_s": self.healed_s,
            "shortfall": self.shortfall or None,
            "expectations": msgspec.to_builtins(self.expectations),
            "exit_code": self.exit_code,
            "folder": str(self.folder),
        }

    def since_s(self, at_ms: float) -> float:
        """Return a time as seconds since the start of the load."""
        return round((at_ms - self.began_ms) / 1_000, 3)

    def _optional_s(self, at_ms: float | None) -> float | None:
        return None if at_ms is None else self.since_s(at_ms)

    def _election(self, election: Election) -> dict[str, Any]:
        return {
            "at_s": self.since_s(election.won_ms),
            "leader": election.leader,
            "term": election.term,
            "before": election.before,
            "reason": election.reason,
            "votes": election.votes,
            "took_ms": round(election.won_ms - election.began_ms, 1),
        }

    def _fault(self, fault: Fault) -> dict[str, Any]:
        names = ("number", "line", "action", "selector", "targets", "leader", "term")
        return {
            **{name: getattr(fault, name) for name in names},
            "planned_s": fault.planned_ms / 1_000,
            "at_s": self.since_s(fault.at_ms),
            "undone_s": self._optional_s(fault.undone_ms),
            "ended_s": {name: self.since_s(at_ms) for name, at_ms in fault.ended_ms.items()},
            "damage": fault.damage,
            "repairs": [
                {
                    "at_s": self.since_s(event.at_ms),
                    "node": event.node,
                    "outcome": event.outcome,
                    "text": event.text,
                }
                for event in fault.repairs
            ],
            "starting_until_s": self._optional_s(fault.starting_until_ms),
            "waited_s": fault.waited_ms / 1_000,
            "waited_for": fault.waited_for or None,
            "skipped": fault.skipped or None,
            "done_s": self._optional_s(fault.done_ms),
            "failure": fault.failure or None,
            **({"say": fault.caption} if fault.caption else {}),
        }


def make_folder(runs: Path, name: str) -> Path:
    """Create the folder of a new run. Of ``name``, it keeps what any shell and disk accept.

    Raises:
        BadConfiguration: the folder can't be created.
    """
    stamp = time.strftime("%Y%m%d-%H%M%S")
    letters = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    name = re.sub(r"[^\w-]+", "-", letters).strip("-") or "scenario"
    create_runs(runs)
    for number in range(1, 1_000):
        folder = runs / f"{stamp}-{name}{'' if number == 1 else f'-{number}'}"
        try:
            folder.mkdir(mode=0o700)
        except FileExistsError:
            continue
        except OSError as error:
            raise BadConfiguration(f"{error.filename}: {error.strerror}") from error
        return folder
    raise BadConfiguration(f"{runs}: too many runs were started in the same second; try again")


def runs_beside(paths: Paths | None) -> Path:
    """Return the folder of all runs: beside cluster.yaml, or in the working directory."""
    return (Path.cwd() if paths is None or paths.file is None else paths.file.parent) / RUNS


def create_runs(runs: Path) -> None:
    """Create the folder of all runs.

    Raises:
        BadConfiguration: the folder can't be created.
    """
    try:
        runs.mkdir(parents=True, exist_ok=True)
        ignore = runs / ".gitignore"
        if not ignore.exists():
            ignore.write_text(f"# Created by {PROGRAM_NAME} for the results of its runs.\n*\n")
    except OSError as error:
        raise BadConfiguration(f"{error.filename}: {error.strerror}") from error


def write(results: Results, command: str = "chaos run") -> None:
    """Write results.json and summary.md, which names the ``command`` that repeats the run."""
    write_private(results.folder / RESULTS, format_json(results.as_json()))
    write_private(results.folder / SUMMARY, "\n".join([*_summary(results, command), ""]).encode())


def write_commands_log(folder: Path, output: str) -> None:
    """Write what the commands of `run` steps have printed, if there were any."""
    if output:
        (folder / LOGS).mkdir(exist_ok=True)
        write_private(folder / COMMANDS_LOG, output.encode())


def write_broken_off(folder: Path, *, name: str, seed: int, sentence: str) -> None:
    """Write the results of a run that was ended early."""
    document = {"schema": SCHEMA, "name": name, "seed": seed, "verdict": "broken off"}
    write_private(folder / RESULTS, msgspec.json.encode({**document, "sentence": sentence}) + b"\n")
    write_private(folder / SUMMARY, f"# {name}, seed {seed}\n\n{sentence}\n".encode())


def summary_rows(results: Results, windows_max: int | None = None) -> list[str]:
    """Return the counts of writes, the times without any, and the states of the nodes."""
    rows = _load_rows(results, windows_max) if results.has_load else []
    steps = counted(len(results.faults), "step")
    if waits := [fault.waited_ms for fault in results.faults if fault.waited_ms]:
        note = f"until the cluster was ready, before {len(waits):,} of {steps}"
        rows += summary_row("waited", f"{sum(waits) / 1_000:.1f} s", note)
    if skipped := results.judgement.coverage.skipped:
        rows += summary_row("skipped", f"{skipped:,}", f"of {steps}")
    rows += _damage_rows(results.faults)
    healed = "no" if results.healed_s is None else f"{results.healed_s:.1f} s"
    if results.judgement.coverage.injected:
        note = "until all nodes had caught up, after the last step"
        rows += summary_row("healed in", healed, note)
    return rows + summary_row("states", "", results.judgement.states.note)


def _load_rows(results: Results, windows_max: int | None) -> list[str]:
    writes = results.writes
    unknown = "no answer" if writes.unknown else ""
    if writes.unknown_applied:
        unknown += f"; at least {writes.unknown_applied:,} took effect"
    rows = summary_row("acknowledged", f"{writes.acknowledged:,}", "writes")
    rows += summary_row("lost", f"{writes.lost:,}", "")
    rows += summary_row("unknown", f"{writes.unknown:,}", unknown)
    if writes.refused:
        rows += summary_row("refused", f"{writes.refused:,}", "without effect")
    if writes.twice:
        rows += summary_row("twice", f"{writes.twice:,}", "applied more than once")
    rows += outage_rows(results.windows, windows_max)
    if not results.windows:
        longest = f"{results.longest_gap_ms:,.0f} ms"
        rows += summary_row("unavailable", longest, "at most, between two acknowledged writes")
    if results.shortfall:
        why = "each client waits for its answer, and faults or a busy host delayed them"
        rows += summary_row("load", "", f"only {results.shortfall}: {why}")
    if seconds := results.judgement.unrecorded_s:
        rows += summary_row("not recorded", f"{seconds:,.1f} s", "of the load, during long waits")
    return rows


def outage_rows(windows: Sequence[Window], limit: int | None) -> list[str]:
    """Return the longest times without an acknowledged write, in the order of time."""
    by_length = sorted(windows, key=lambda window: -window.ms)
    shown = sorted(by_length[:limit], key=lambda window: window.begin_s)
    rows: list[str] = []
    for window in shown:
        rows += summary_row("" if rows else "unavailable", f"{window.ms:,.0f} ms", _cause(window))
    if rest := by_length[len(shown) :]:
        more = f"and {len(rest):,} more of at most {rest[0].ms:,.0f} ms, in {SUMMARY}"
        rows += summary_row("", "...", more)
    return rows


def _damage_rows(faults: Sequence[Fault]) -> list[str]:
    files = sum(len(fault.damage) for fault in faults)
    outcomes = [event.outcome for fault in faults for event in fault.repairs]
    note = (
        f"{counted(outcomes.count('replaced'), 'node')} replaced, "
        f"{outcomes.count('recovered'):,} recovered without help"
    )
    return summary_row("damaged", counted(files, "file"), note) if files else []


def _cause(window: Window) -> str:
    until = " until the end" if window.end_s is None else ""
    cause = window.cause or "no fault was near"
    elected_s = window.last_election_s
    leader = "" if elected_s is None else f"; a leader was elected at {elected_s:.3f} s"
    return f"from {window.begin_s:.3f} s{until}: {cause}{leader}"


def summary_row(name: str, figure: str, note: str) -> list[str]:
    """Return a row, in several lines if the note is long."""
    if not figure:
        lines = textwrap.wrap(note, WIDTH - 16, break_long_words=False, break_on_hyphens=False) or [
            ""
        ]
        return [f"  {name if number == 0 else '':<13} {part}" for number, part in enumerate(lines)]
    parts = textwrap.wrap(note, WIDTH - 29) or [""]
    first = f"  {name:<13}{figure:>10}   {parts[0]}".rstrip()
    return [first, *(f"{'':28}{part}" for part in parts[1:])]


def _summary(results: Results, command: str) -> list[str]:
    lines = [
        f"# {results.name}, seed {results.seed}",
        "",
        f"**{results.judgement.sentence}**",
        "",
        *map(_paragraph, filterfalse(is_success, results.expectations)),
        "```text",
        *summary_rows(results),
        "```",
    ]
    lines += ["", "## Faults", ""]
    fault_rows = [
        [
            f"{results.since_s(fault.at_ms):.3f} s",
            f"{fault.action} {fault.selector}",
            f"none: {fault.skipped}" if fault.skipped else describe(fault),
            *(
                "" if at_ms is None else f"{results.since_s(at_ms):.3f} s"
                for at_ms in (fault.undone_ms, fault.starting_until_ms)
            ),
            describe_wait(fault),
        ]
        for fault in results.faults
    ]
    lines += _table(["at", "step", "fault", "undone at", "starting until", "before"], fault_rows)
    for fault in results.faults:
        if course := describe_course(fault):
            lines += ["", f"{describe(fault)}:", ""]
            lines += [f"- {results.since_s(at_ms):.3f} s: {words}" for at_ms, words in course]
    if captioned := [fault for fault in results.faults if fault.caption and not fault.skipped]:
        lines += ["", "## Captions", ""]  # In a block of code, they stay text.
        lines += [f"    {results.since_s(each.at_ms):7.3f} s  {each.caption}" for each in captioned]
    lines += ["", "## Elections", ""]
    election_rows = [
        [
            f"{results.since_s(election.won_ms):.3f} s",
            election.leader,
            str(election.term),
            ", ".join(election.votes),
            election.reason,
        ]
        for election in results.elections
    ]
    lines += _table(["at", "leader", "term", "votes", "reason"], election_rows)
    file = shell_word(results.folder / SCENARIO)
    repeat = f"    {PROGRAM} {command} {file} --seed {results.seed}"
    return [*lines, "", "## Repeat", "", repeat]


def _paragraph(expectation: Expectation) -> str:
    """Return an expectation, with the output of its command as a block of code."""
    block = "".join(f"  {line}\n" for line in quote_output(expectation))
    return f"{describe_expectation(expectation)}\n\n{block}".rstrip() + "\n"


def _table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    def line(cells: Sequence[str]) -> str:
        return f"| {' | '.join(cell.replace('|', '/') for cell in cells)} |"

    return [line(head), line(["---"] * len(head)), *map(line, rows)]
