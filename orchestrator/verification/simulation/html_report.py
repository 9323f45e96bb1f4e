"""Makes the report of a simulated run. Its times are virtual."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ..report.report import Fault, Run, write_report
from .cluster import SimulatedCluster
from .workload.history import RunHistory

_DOWN = "gone"
_MOMENT_MS = 1.0
"""How long faults are drawn: when their effects end is not recorded."""


def write_simulation_report(
    path: Path, cluster: SimulatedCluster, history: RunHistory, failure: str | None
) -> None:
    """Write the report of a run whose events were kept."""
    events = cluster.events or []
    ended_ms = cluster.scheduler.now_us / 1_000
    operations = history.operations()
    unknown = sum(operation.outcome == "unknown" for operation in operations)
    run = Run(
        title=f"simulated cluster, seed {cluster.seed}",
        state="ok" if failure is None else "violated",
        sentence="All guarantees were kept." if failure is None else f"Violated: {failure}",
        facts=[
            ("operations", f"{len(operations):,}"),
            ("unknown outcome", f"{unknown:,}"),
            ("virtual time", f"{ended_ms / 1_000:.1f} s"),
        ],
        nodes=sorted({event["node"] for event in events if "node" in event}),
        began_ms=0.0,
        ended_ms=ended_ms,
        operations=operations,
        events=[event for event in events if event["kind"] != _DOWN],
        faults=[*_faults(events, ended_ms)],
    )
    write_report(path, run)


def _faults(events: Sequence[Mapping[str, Any]], ended_ms: float) -> Iterable[Fault]:
    """Yield the injected faults, and each time in which a node did not run."""
    for position, event in enumerate(events):
        at_ms = event["t_ms"]
        if event["kind"] == "fault":
            yield Fault(at_ms, at_ms + _MOMENT_MS, event["text"])
        elif event["kind"] == _DOWN:
            name = event["node"]
            back = (one["t_ms"] for one in events[position + 1 :] if one.get("node") == name)
            yield Fault(at_ms, next(back, ended_ms), f"{name} is down", (name,))
