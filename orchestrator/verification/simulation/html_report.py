"""Makes the report of a simulated run. Its times are virtual."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..report.report import Fault, Run, write_report
from .cluster import SimulatedCluster
from .nemesis.all_faults import label_of
from .nemesis.injector import INJECTED
from .workload.history import RunHistory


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
        nodes=list(cluster.hosts)[: cluster.profile.nodes + cluster.profile.learners],
        began_ms=0.0,
        ended_ms=ended_ms,
        operations=operations,
        events=events,
        faults=[_fault(event) for event in events if event["kind"] == INJECTED],
    )
    write_report(path, run)


def _fault(event: Mapping[str, Any]) -> Fault:
    """Return an injected fault. The lanes of the nodes show how long its effects last."""
    text = label_of(event["action"], event["target"])
    if "point" in event:
        text += f" at the point {event['point']}"
    return Fault(event["t_ms"], event["t_ms"], text, kind=label_of(event["action"]))
