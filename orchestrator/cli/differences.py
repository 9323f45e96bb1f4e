"""Describes how the running processes differ from cluster.yaml and from the installed build."""

from collections.abc import Iterable

from raftcache.common.text.program import PROGRAM
from raftcache.sizing import floor_bytes
from raftcache.status import Status

from ..admin.observe.view import ClusterView
from ..hosting.config import FILE_NAME
from ..hosting.config.spec import GATEWAY
from ..hosting.config.table import settings_as_text
from ..hosting.lifecycle.differences import AppliedSetting, Comparison, Difference
from ..units import format_size


def describe_comparison(comparison: Comparison) -> list[str]:
    """Return a line for each group of processes with the same difference."""
    lines = []
    if comparison.file_problem:
        first, *more = comparison.file_problem.splitlines()
        lines += [f"{FILE_NAME} can't be applied: {first}", *(f"  {line}" for line in more)]
    described = [
        (difference.name, text)
        for difference in comparison.differences
        for text in _describe(difference)
    ]
    for text, names in _grouped(described).items():
        who = list_processes(names)
        lines.append(f"{who} still {'runs' if len(names) == 1 else 'run'} {text}")
    return lines


def describe_applied(applied: AppliedSetting, verb: str = "applied") -> str:
    """Return the line about a setting that was changed, or would be."""
    if applied.setting == "nodes":
        return f"{verb} {applied} by adding {list_processes(applied.processes)}"
    return f"{verb} {applied} to {list_processes(applied.processes)}"


def describe_speed(slow: int) -> list[str]:
    """Return a line if slow motion is on."""
    line = f"slow motion is on until `down`: heartbeats and elections take {slow} times as long"
    return [line] if slow > 1 else []


def list_processes(names: Iterable[str]) -> str:
    """Return a text such as ``n1, n2, the gateway``."""
    return ", ".join(f"the {name}" if name == GATEWAY else name for name in names)


def _describe(difference: Difference) -> Iterable[str]:
    if (build := difference.build) is not None:
        yield f"an old build ({build.running}, not {build.wanted}):  {difference.command}"
    if changes := difference.settings.items():
        values = "; ".join(
            f"{name}: {change.running}, not {change.wanted}" for name, change in changes
        )
        yield f"with the old settings ({values}):  {difference.command}"


def describe_disagreements(view: ClusterView) -> list[str]:
    """Return a line for each setting or build on which the nodes disagree.

    Remote nodes can only be compared with each other, because their files can't be read from here.
    """
    told = {
        name: {"build": status.build, **settings_as_text(status.settings)}
        for name, status in view.reported.items()
    }
    lines = []
    for what in dict.fromkeys(what for values in told.values() for what in values):
        groups = _grouped((name, values[what]) for name, values in told.items() if what in values)
        if len(groups) > 1:
            listed = "; ".join(f"{value} on {', '.join(names)}" for value, names in groups.items())
            lines.append(f"{what} differs ({listed}): update and restart one node after the other")
    return lines


def describe_excess(view: ClusterView) -> list[str]:
    """Return a line if the leader holds more data than ``cache.max_bytes`` allows.

    The line says whether evictions can remove the excess.
    """
    leader = view.reported.get(view.leader or "", Status())
    evictable = leader.sizes.evictable_bytes
    excess = (leader.sizes.bytes or 0) - (leader.sizes.bytes_max or 0)
    if evictable is None or excess <= 0:
        return []
    above = f"the data is {format_size(excess)} above cache.max_bytes"
    if evictable < excess or evictable <= floor_bytes(leader.sizes.bytes_max or 0):
        few = f"too few keys may be evicted ({format_size(evictable)})"
        return [f"{above}, and {few}:  {PROGRAM} inspect memory"]
    return [f"{above}: keys are evicted in the background"]


def _grouped(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Group pairs of (name, text) by their text; return the names in each group."""
    groups: dict[str, list[str]] = {}
    for name, text in pairs:
        groups.setdefault(text, []).append(name)
    return groups
