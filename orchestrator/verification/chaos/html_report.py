"""Makes the report of a chaos run from the files in its folder."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from raftcache.narration.names import CLIENTS

from ..checker.history import Operation, read_history
from ..report.report import Expectation, Fault, Run, write_report
from . import results as files
from .analysis import describe
from .faults import Fault as InjectedFault
from .scenario import PROCESS_FAULTS, REVERSIBLE_FAULTS

REPORT = "report.html"


def write_chaos_report(
    folder: Path,
    faults: Sequence[InjectedFault],
    blamed: Sequence[Operation] = (),
    *,
    about: str = "",
    expectations: Sequence[Expectation] = (),
    output: str = "",
) -> Path:
    """Write the report of the run in ``folder``; return its path.

    ``blamed`` are the operations that contradict each other.
    """
    results = msgspec.json.decode((folder / files.RESULTS).read_bytes())
    history = read_history(folder / files.HISTORY)
    events = [*map(msgspec.json.decode, (folder / files.EVENTS).read_bytes().splitlines())]
    began_ms = history.start_ns / 1e6
    last_ns = max((one.return_ns or 0 for one in history.operations), default=0)
    ended_ms = max(began_ms + results["seconds"] * 1_000, last_ns / 1e6)
    path = folder / REPORT
    run = Run(
        title=f"{results['name']}, seed {results['seed']}",
        state=results["verdict"],
        sentence=results["sentence"],
        violations=results["violations"] if len(results["violations"]) > 1 else (),
        about=about,
        expectations=expectations,
        output=output,
        blamed=blamed,
        facts=_facts(results),
        nodes=[f"n{number}" for number in range(1, results["nodes"] + 1)],
        began_ms=began_ms,
        ended_ms=ended_ms,
        operations=history.operations,
        events=events,
        faults=[*faults_of_report(faults, ended_ms)],
        skipped=skipped_steps(faults),
        longest_gap_ms=results["longest_gap_ms"],
        gaps=[
            (
                began_ms + gap["begin_s"] * 1_000,
                began_ms + gap["begin_s"] * 1_000 + gap["ms"],
            )
            for gap in results["unavailable"]
        ],
    )
    write_report(path, run)
    return path


def faults_of_report(faults: Iterable[InjectedFault], ended_ms: float) -> Iterable[Fault]:
    """Yield the faults that were injected, as the report shows them."""
    for fault in faults:
        if not fault.skipped:
            last_ms = (
                ended_ms if fault.action in REVERSIBLE_FAULTS else fault.done_ms or fault.at_ms
            )
            yield Fault(
                fault.at_ms,
                fault.undone_ms or last_ms,
                describe(fault),
                fault.action,
                _kind(fault),
                is_harmless=fault.action not in {*REVERSIBLE_FAULTS, "restart"},
                ends_leadership=_ends_leadership(fault),
            )


def _ends_leadership(fault: InjectedFault) -> bool:
    if fault.action == "partition":
        sides = [side.split(", ") for side in fault.words.split(" | ")]
        return any(fault.leader in side and 2 * len(side) <= len(fault.targets) for side in sides)
    removes = fault.action in {*PROCESS_FAULTS, "restart", "isolate", "remove"}
    return fault.action == "transfer" or (removes and fault.leader in fault.targets)


def skipped_steps(faults: Iterable[InjectedFault]) -> list[str]:
    """Return the steps that were not executed, each with its reason."""
    return [describe(fault) for fault in faults if fault.skipped]


def _kind(fault: InjectedFault) -> str:
    if fault.action == "link":
        return "bad links to clients" if CLIENTS in fault.words else "bad links between nodes"
    if fault.action in {"add", "remove"}:
        return f"{fault.action} nodes"
    if fault.action != "transfer" and fault.targets == [fault.leader]:
        return f"{fault.action} the leader"
    return ""


def _facts(results: Mapping[str, Any]) -> list[tuple[str, str]]:
    healed = "no" if results["healed_s"] is None else f"{results['healed_s']:.1f} s"
    return [
        ("operations", f"{results['operations']:,}"),
        *([("less load than planned", results["shortfall"])] if results.get("shortfall") else []),
        ("acknowledged writes", f"{results['acknowledged']:,}"),
        ("lost writes", f"{results['lost']:,}"),
        ("unknown outcome", f"{results['unknown']:,}"),
        ("longest time without a write", f"{results['longest_gap_ms']:,.0f} ms"),
        ("recovered after", healed),
        ("duration", f"{results['seconds']:.0f} s"),
    ]
