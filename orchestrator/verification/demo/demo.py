"""The scenario of the demo, its output, and its result as JSON."""

import shutil
import tempfile
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftcache.monitoring.narration.elections import Election
from raftcache.monitoring.narration.sentences import Line, Rules, narrate

from ...errors import OrchestratorError, TryAgain
from ..chaos.injection.record import Fault, whole_ms_now
from ..chaos.load.recording import HistoryRecorder
from ..chaos.reporting.html_report import REPORT
from ..chaos.reporting.printer import Printer
from ..chaos.reporting.results import WIDTH, Results
from ..chaos.runner import run_scenario
from ..chaos.scenario import Load, Scenario, Step

SCENARIO = Scenario(
    name="demo",
    about=(
        "Three nodes store the same keys, each with its own log on disk. Clients write, the leader "
        "is killed with SIGKILL, and at the end it is checked that no acknowledged write is lost."
    ),
    duration_ms=6_000,
    load=Load(clients=4, rate=400.0, mix={"get": 1, "set": 3}, keys=100, timeout_ms=5_000),
    steps=(
        Step(line=0, action="kill", selector="leader", at_ms=2_000, for_ms=2_500, when_ready=True),
    ),
)


class DemoPrinter(Printer):
    """Prints what the nodes do, with the rule of the Raft paper if ``explain`` is set."""

    def __init__(
        self, paint: Callable[[str, str], str], *, lines: bool = True, explain: bool = False
    ) -> None:
        super().__init__(paint, lines=lines)
        self.printed: list[Line] = []
        self._explain = explain
        self._killed_ms: float | None = None
        self._told: set[tuple[object, str]] = set()
        """The term and the text of each event since the last headline."""

    def begin(self, scenario: Scenario, seed: int) -> None:  # noqa: ARG002 - the same in each demo
        """Print what will happen."""
        self._print([*textwrap.wrap(scenario.about, WIDTH), ""])
        self.say(f"{scenario.nodes} nodes start", Rules.QUORUM)

    def load_started(self, at_ms: float) -> None:
        """Print that the clients start, and count times from now on."""
        self._zero_ms = at_ms
        clients = SCENARIO.load.clients
        text = f"{clients} clients read and write; all replies are recorded"
        self._add(Line(at_ms, text, Rules.COMMIT))

    def event(self, event: dict[str, Any]) -> None:
        """Print an event, if it is worth a line."""
        line = narrate(event)
        if line is None or self._is_repeated(line, event.get("term")):
            return
        if event["kind"] == "fault":
            self._killed_ms = line.at_ms
        elif event.get("role") == "leader" and self._killed_ms is not None:
            after = f", {line.at_ms - self._killed_ms:.0f} ms after the kill"
            line = Line(line.at_ms, line.text + after, line.rule, headline=True)
            self._killed_ms = None
        self._add(line)

    def fault(self, fault: Fault) -> None:
        """Print nothing: the event of the fault is printed."""

    def election(self, election: Election) -> None:
        """Print nothing: the events of the election are printed."""

    def say(self, text: str, rule: str = "") -> None:
        """Print a line with the time of now."""
        self._add(Line(whole_ms_now(), text, rule))

    def report(self, results: Results) -> None:
        """Print the rules behind the report, if they are wanted, and the report."""
        if self._explain:
            self.say("every key was read once more, at the leader", Rules.READ)
            self.say("the states of all nodes were compared", Rules.SAFETY)
        super().report(results)

    def progress(
        self, recorder: HistoryRecorder, seconds: float, total_seconds: float | None
    ) -> None:
        """Print nothing: the demo is short."""

    def _is_repeated(self, line: Line, term: object) -> bool:
        """Return whether a line was just printed. Nodes repeat requests until they are answered."""
        if line.headline:
            self._told.clear()
        is_repeated = (term, line.text) in self._told
        self._told.add((term, line.text))
        return is_repeated

    def _add(self, line: Line) -> None:
        self.printed.append(line)
        rule = line.rule if self._explain else ""
        self._line(line.at_ms, line.text, "bold" if line.headline else "", rule)


def run_demo(printer: DemoPrinter) -> Results:
    """Run the demo. Of its folder, only the report is kept, unless a check failed.

    Raises:
        OrchestratorError: the demo was ended early.
    """
    folder = Path(tempfile.mkdtemp(prefix="raftcache-demo-"))
    try:
        results = run_scenario(SCENARIO, seed=1, runs=folder, observer=printer)
    except OrchestratorError:
        printer.say(f"logs and history are kept in {folder}")
        raise
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    skipped = "" if results.judgement.violations else results.faults[0].skipped
    if results.exit_code == 0 or skipped:
        _keep_only(folder, REPORT)
    if skipped:
        raise TryAgain(f"no leader was killed: {skipped}")
    return results


def _keep_only(folder: Path, name: str) -> None:
    """Delete all files with other names in a folder, and in its subfolders."""
    for path in folder.rglob("*"):
        if path.is_file() and path.name != name:
            path.unlink()


def as_json(results: Results) -> dict[str, Any]:
    """Return the result for programs."""
    kill = results.faults[0]
    writes = results.writes
    judgement = results.judgement
    elected = [election for election in results.elections if election.won_ms >= kill.at_ms]
    return {
        "acknowledged": writes.acknowledged,
        "lost": writes.lost,
        "unknown": writes.unknown,
        "unknown_applied": writes.unknown_applied,
        "refused": writes.refused,
        "twice": writes.twice,
        "wrong": results.contradictions,
        "unavailable_ms": results.longest_gap_ms,
        "elected_ms": float(elected[0].won_ms - kill.at_ms) if elected else None,
        "killed": ", ".join(kill.targets),
        "leader": elected[-1].leader if elected else None,
        "term": elected[-1].term if elected else 0,
        "caught_up": results.healed_s is not None,
        "hashes_equal": judgement.states.equal is True,
        "hash_note": judgement.states.note,
        "verdict": judgement.sentence,
        "seconds": round(results.seconds, 2),
    }
