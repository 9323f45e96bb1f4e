"""Makes the report of a chaos run from its results, its events and its history."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftcache.common.text.names import CLIENTS

from ...checker.history import Operation, read_history
from ...report.report import Fault, Gap, Run, write_report
from ..injection.record import Fault as InjectedFault
from ..scenario import FAULTS, PROCESS_FAULTS
from .descriptions import describe, describe_course
from .results import HISTORY, Results

REPORT = "report.html"


def write_chaos_report(
    results: Results,
    events: Sequence[Mapping[str, Any]],
    blamed: Sequence[Operation],
    about: str,
    output: str,
    *,
    nodes: Sequence[str] = (),
) -> None:
    """Write the report of a run into its folder.

    ``blamed`` are the operations that contradict each other. ``nodes`` are the first members,
    unless they are numbered from n1.
    """
    operations = read_history(results.folder / HISTORY).operations
    judgement = results.judgement
    began_ms = results.began_ms
    last_ns = max((operation.return_ns or 0 for operation in operations), default=0)
    ended_ms = max(began_ms + results.seconds * 1_000, last_ns / 1e6)
    gaps = [(began_ms + window.begin_s * 1_000, window) for window in results.windows]
    run = Run(
        title=f"{results.name}, seed {results.seed}",
        state=judgement.verdict,
        sentence=judgement.sentence,
        violations=judgement.violations if len(judgement.violations) > 1 else (),
        about=about,
        expectations=results.expectations,
        output=output,
        blamed=blamed,
        facts=_facts(results, ended_ms),
        nodes=nodes or [f"n{number}" for number in range(1, results.nodes + 1)],
        began_ms=began_ms,
        ended_ms=ended_ms,
        operations=operations,
        events=events,
        faults=list(faults_of_report(results.faults, ended_ms)),
        skipped=skipped_steps(results.faults),
        longest_gap_ms=results.longest_gap_ms if results.has_load else None,
        gaps=[Gap(from_ms, from_ms + window.ms, window.cause) for from_ms, window in gaps],
        unrecorded_ms=results.pauses_ms,
    )
    write_report(results.folder / REPORT, run)


def faults_of_report(faults: Iterable[InjectedFault], ended_ms: float) -> Iterable[Fault]:
    """Yield the faults that were injected, as the report shows them."""
    for fault in faults:
        if not fault.skipped:
            to_ms = fault.undone_ms or max(fault.at_ms, min(fault.until_ms, ended_ms))
            yield Fault(
                fault.at_ms,
                to_ms,
                describe(fault),
                fault.action,
                _kind(fault),
                is_harmless=fault.action not in FAULTS or fault.is_redundant,
                ends_leadership=ends_leadership(fault),
                waited_ms=fault.waited_ms,
                waited_for=fault.waited_for,
                starting_ms=(fault.starting_until_ms or to_ms) - to_ms,
                course=describe_course(fault),
                caption=fault.caption,
            )


def ends_leadership(fault: InjectedFault) -> bool:
    """Return whether a step removes the leader, or separates it from the majority."""
    if fault.action in {*PROCESS_FAULTS, "restart", "remove"}:
        return fault.leader in fault.targets
    return (fault.action == "transfer" and not fault.is_redundant) or fault.cuts_off_leader


def skipped_steps(faults: Iterable[InjectedFault]) -> list[str]:
    """Return the steps that were not executed, each with its reason."""
    return [describe(fault) for fault in faults if fault.skipped]


def _kind(fault: InjectedFault) -> str:
    if fault.action == "link":
        return "bad links to clients" if CLIENTS in fault.words else "bad links between nodes"
    if fault.disk is not None:
        return "full disks" if fault.disk.full else "slow disks"
    if fault.action in {"add", "remove"}:
        return f"{fault.action} nodes"
    if fault.action != "transfer" and fault.targets == [fault.leader]:
        return f"{fault.action} the leader"
    return ""


def _facts(results: Results, ended_ms: float) -> list[tuple[str, str]]:
    healed = "no" if results.healed_s is None else f"{results.healed_s:.1f} s"
    duration = f"{(ended_ms - results.began_ms) / 1_000:.0f} s"
    if not results.has_load:
        return [("recovered after", healed), ("duration", duration)]
    if duration != (under_load := f"{results.seconds:.0f} s"):
        duration += f" ({under_load} under load)"
    return [
        ("operations", f"{results.judgement.operations:,}"),
        *([("less load than planned", results.shortfall)] if results.shortfall else []),
        ("acknowledged writes", f"{results.writes.acknowledged:,}"),
        ("lost writes", f"{results.writes.lost:,}"),
        ("refused writes", f"{results.writes.refused:,}"),
        ("unknown outcome", f"{results.writes.unknown:,}"),
        ("longest time without a write", f"{results.longest_gap_ms:,.0f} ms"),
        ("recovered after", healed),
        ("duration", duration),
    ]
