"""Makes the report of a chaos run from the files in its folder."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from ..checker.history import Operation, read_history
from ..report.report import Expectation, Fault, Run, write_report
from . import results as files
from .analysis import describe
from .faults import Fault as InjectedFault
from .scenario import LASTING

REPORT = "report.html"


def write_chaos_report(
    folder: Path,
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
        faults=[*faults_of_report(_injected(events, results, began_ms), ended_ms)],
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


def _injected(
    events: Sequence[Mapping[str, Any]], results: Mapping[str, Any], began_ms: float
) -> Iterable[InjectedFault]:
    """Return the faults with their ends. Only the results know of those that another step ended."""
    injected: dict[int, InjectedFault] = {}
    for event in events:
        if event["kind"] in {"fault", "undone"}:
            fault = msgspec.convert(event["fault"], InjectedFault)
            injected[fault.number] = fault
    for one in results["faults"]:
        known = injected.get(one["number"])
        if known is not None and known.undone_ms is None:
            known.at_ms = began_ms + one["at_s"] * 1_000
            if one["undone_s"] is not None:
                known.undone_ms = began_ms + one["undone_s"] * 1_000
    return injected.values()


def faults_of_report(faults: Iterable[InjectedFault], ended_ms: float) -> Iterable[Fault]:
    """Yield the faults that were injected, as the report shows them."""
    for fault in faults:
        if not fault.skipped:
            end_ms = fault.undone_ms or (ended_ms if fault.action in LASTING else fault.at_ms)
            is_harmless = fault.action not in {*LASTING, "restart"}
            yield Fault(fault.at_ms, end_ms, describe(fault), fault.action, is_harmless=is_harmless)


def _facts(results: Mapping[str, Any]) -> list[tuple[str, str]]:
    healed = "no" if results["healed_s"] is None else f"{results['healed_s']:.1f} s"
    return [
        ("operations", f"{results['operations']:,}"),
        ("acknowledged writes", f"{results['acknowledged']:,}"),
        ("lost writes", f"{results['lost']:,}"),
        ("unknown outcome", f"{results['unknown']:,}"),
        ("longest time without a write", f"{results['longest_gap_ms']:,.0f} ms"),
        ("recovered after", healed),
        ("duration", f"{results['seconds']:.0f} s"),
    ]
