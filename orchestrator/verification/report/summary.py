"""Says what happened in a run, in two sentences: the faults, and how the cluster took them."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftcache.narration.elections import Election

from ...display import counted
from .run import Run

_NAMED_MAX: Final = 3
"""More faults or elections than this are only counted."""


def summarize(run: Run, elections: Sequence[Election]) -> str:
    """Return the two sentences."""
    nodes, seconds = counted(len(run.nodes), "node"), run.since(run.ended_ms) / 1_000
    writes = ""
    if run.longest_gap_ms is not None:
        writes = f"; the longest time without a write was {run.longest_gap_ms:,.0f} ms"
    return f"{nodes} ran for {seconds:.1f} s with {_faults(run)}. {_elections(elections)}{writes}."


def _faults(run: Run) -> str:
    if not run.faults:
        return "no fault"
    if len(run.faults) <= _NAMED_MAX:
        parts = [f"{one.text} at {run.since(one.from_ms) / 1_000:.1f} s" for one in run.faults]
    else:
        kinds = Counter(one.kind or one.action for one in run.faults).most_common()
        parts = [f"{action} ({count})" for action, count in kinds[:_NAMED_MAX]]
        parts += ["and others"] * (len(kinds) > len(parts))
    separator = "; " if any("," in part for part in parts) else ", "
    return f"{counted(len(run.faults), 'fault')}: {separator.join(parts)}"


def _elections(elections: Sequence[Election]) -> str:
    if not elections:
        return "No new leader was elected"
    first, *later = elections
    if len(elections) > _NAMED_MAX:
        last = later[-1]
        return f"{len(elections)} elections were won, the last by {last.leader} in term {last.term}"
    then = "".join(f", then {one.leader} in term {one.term}" for one in later)
    return f"{first.leader} was elected in term {first.term}{then}"
