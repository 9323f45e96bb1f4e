"""Says what happened in a run, in two sentences: the faults, and how the cluster took them."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from raftcache.narration.elections import Election

from ...display import counted
from .run import Run

_NAMED_MAX: Final = 3
"""More faults or elections than this are only counted."""
_KINDS_CHARACTERS_MAX: Final = 70


def summarize(run: Run, elections: Sequence[Election]) -> str:
    """Return the two sentences."""
    writes = ""
    if run.longest_gap_ms is not None:
        writes = f"; the longest time without a write was {run.longest_gap_ms:,.0f} ms"
    nodes = counted(len(run.nodes), "node")
    skipped = f"; {counted(len(run.skipped), 'step')} could not be executed" if run.skipped else ""
    return f"{nodes} ran with {_faults(run)}{skipped}. {_elections(elections)}{writes}."


def _faults(run: Run) -> str:
    others = sum(one.is_harmless for one in run.faults)
    faults = len(run.faults) - others
    counts = counted(faults, "fault") if faults else "no fault"
    if others:
        counts += f" and {counted(others, 'other step')}"
    if len(run.faults) <= _NAMED_MAX:
        parts = [f"{one.text} at {run.since(one.from_ms) / 1_000:.1f} s" for one in run.faults]
    else:
        parts = [*_kinds(run)]
    separator = "; " if any("," in part for part in parts) else ", "
    return f"{counts}: {separator.join(parts)}" if parts else counts


def _kinds(run: Run) -> Iterable[str]:
    """Yield the most frequent kinds of faults."""
    characters = 0
    for kind, count in Counter(one.kind or one.action for one in run.faults).most_common():
        characters += len(kind)
        if characters > _KINDS_CHARACTERS_MAX:
            yield "and others"
            return
        yield kind if count == 1 else f"{kind} ({count} times)"


def _elections(elections: Sequence[Election]) -> str:
    if not elections:
        return "No new leader was elected"
    first, *later = elections
    if len(elections) > _NAMED_MAX:
        last = later[-1]
        return f"{len(elections)} elections were won, the last by {last.leader} in term {last.term}"
    then = "".join(f", then {one.leader} in term {one.term}" for one in later)
    return f"The cluster elected {first.leader} in term {first.term}{then}"
