"""Finds the times in which no write was acknowledged, and the faults that were in force."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, pairwise
from typing import Any, TypeAlias

import msgspec

from raftcache.common.text.names import join_names
from raftcache.monitoring.health.tracker import timeline
from raftcache.monitoring.narration.elections import Election

from ....admin.cluster import UP
from ....display import counted
from ...checker.history import UNCHANGING, Operation
from ..injection.record import Fault
from .descriptions import describe

WINDOW_MS_MIN = 100.0
"""Shorter gaps between acknowledged writes are not reported."""
UNEXPLAINED_MS_MIN = 250.0
"""Gaps without a fault near them must be this long: a busy host causes shorter ones, too."""
GAPS_PER_WINDOW = 10
"""Gaps are only reported if they are this many times longer than the median gap."""
_CAUSE_BEFORE_MS = 1_000.0
"""A fault this long before the last acknowledgement may still be the cause of a gap."""
OTHER_FAULTS_NAMED = 8

Periods: TypeAlias = Sequence[tuple[float, float]]


class Window(msgspec.Struct, frozen=True, kw_only=True):
    """A time in which no write was acknowledged. Times count from the start of the load."""

    begin_s: float
    end_s: float | None
    """None: until the end of the load."""
    ms: float
    cause: str
    """All faults that were in force, in words, first the fault that began the outage; empty:
    none."""
    fault: int | None
    """The number of the first fault."""
    faults: list[int] = []
    """The numbers of all of them."""
    elected_ms: float | None
    """From the first fault to the next leader, if there was an election in between."""
    last_election_s: float | None = None
    """When the last election of this time was won."""


def longest_gap_ms(
    operations: Iterable[Operation], began_ms: float, ended_ms: float, unrecorded_ms: Periods = ()
) -> float:
    """Return the longest time without an acknowledged write."""
    gaps = gaps_ms(operations, began_ms, ended_ms, unrecorded_ms)
    return round(max(end - start for start, end in gaps), 1)


def gaps_ms(
    operations: Iterable[Operation], began_ms: float, ended_ms: float, unrecorded_ms: Periods = ()
) -> list[tuple[float, float]]:
    """Return the times between acknowledged writes, outside the periods with unrecorded writes."""
    times = [
        (operation.return_ns or 0) / 1e6
        for operation in operations
        if operation.outcome == "ok" and operation.op not in UNCHANGING
    ]
    times += chain.from_iterable(unrecorded_ms)
    within = sorted(at_ms for at_ms in times if began_ms < at_ms < ended_ms)
    return [
        (start, end)
        for start, end in pairwise([began_ms, *within, ended_ms])
        if not any(first <= start < last for first, last in unrecorded_ms)
    ]


def find_windows(
    operations: Iterable[Operation],
    faults: Sequence[Fault],
    elections: Sequence[Election],
    *,
    began_ms: float,
    ended_ms: float,
    unrecorded_ms: Periods = (),
) -> list[Window]:
    """Return the times without an acknowledged write, each with the faults that were in force.

    ``began_ms`` and ``ended_ms`` are the start and the end of the load (CLOCK_MONOTONIC).
    """
    gaps = gaps_ms(operations, began_ms, ended_ms, unrecorded_ms)
    lengths = sorted(end - start for start, end in gaps)
    usual_ms = lengths[len(lengths) // 2] if len(lengths) > GAPS_PER_WINDOW else 0.0
    least_ms = max(WINDOW_MS_MIN, usual_ms * GAPS_PER_WINDOW)
    windows = []
    for before, after in gaps:
        if after - before < least_ms:
            continue
        fault, moment_ms, cause, explained = _cause(faults, before, after)
        if not explained and after - before < UNEXPLAINED_MS_MIN:
            continue
        since_ms = max(before, moment_ms)
        won = [
            election.won_ms
            for election in elections
            if since_ms <= election.won_ms <= after + WINDOW_MS_MIN
        ]
        others = [
            other
            for other in faults
            if other is not fault and not other.skipped and _overlaps(other, before, after)
        ]
        windows.append(
            Window(
                begin_s=round((before - began_ms) / 1_000, 3),
                end_s=None if after == gaps[-1][1] else round((after - began_ms) / 1_000, 3),
                ms=round(after - before, 1),
                cause=cause + _name_others(others, before),
                fault=None if fault is None else fault.number,
                faults=[named.number for named in (fault, *others) if named is not None],
                elected_ms=round(min(won) - moment_ms, 1) if fault is not None and won else None,
                last_election_s=round((max(won) - began_ms) / 1_000, 3) if won else None,
            )
        )
    return windows


def _cause(
    faults: Sequence[Fault], begin_ms: float, end_ms: float
) -> tuple[Fault | None, float, str, bool]:
    """Return the fault of a gap, its time, its description, and whether it began or ended then.

    That is the fault injected nearest to the start of the gap, else the fault undone nearest to it,
    else the first fault that was in force at its start, else the first fault in the gap.
    """
    injected = [fault for fault in faults if not fault.skipped]
    starts = [(fault.at_ms, fault, describe(fault)) for fault in injected]
    early_starts = [start for start in starts if start[0] <= begin_ms + _CAUSE_BEFORE_MS]
    undos = [
        (fault.undone_ms, fault, _name_earlier(fault, begin_ms))
        for fault in injected
        if fault.undone_ms is not None and fault.at_ms < begin_ms
    ]
    lasting = [
        (begin_ms, fault, _name_earlier(fault, begin_ms))
        for fault in injected
        if fault.at_ms < begin_ms < fault.until_ms
    ]
    for moments in (early_starts, undos, lasting, starts):
        near = [
            (abs(at_ms - begin_ms), fault.number, at_ms, fault, words)
            for at_ms, fault, words in moments
            if begin_ms - _CAUSE_BEFORE_MS <= at_ms <= end_ms
        ]
        if near:
            _, _, at_ms, fault, words = min(near, key=lambda item: item[:2])
            return fault, at_ms, words, moments is not lasting
    return None, begin_ms, "", False


def _overlaps(fault: Fault, begin_ms: float, end_ms: float) -> bool:
    return fault.at_ms < end_ms and begin_ms <= fault.until_ms


def _name_earlier(fault: Fault, begin_ms: float) -> str:
    """Name a fault that began before a gap. The last write may precede the gap by a moment."""
    if fault.undone_ms is None or fault.undone_ms > begin_ms + WINDOW_MS_MIN:
        ended = [
            part.healed or join_names(part.targets)
            for part in fault.ended_parts
            if part.undone_ms is not None and part.undone_ms <= begin_ms
        ]
        exception = f", which had ended for {', '.join(ended)}" if ended else ""
        return f"during: {describe(fault)}{exception}"
    if fault.damage and fault.until_ms > begin_ms:
        return f"during the repair after: {describe(fault)}"
    if fault.starting_until_ms is not None and fault.starting_until_ms > begin_ms:
        verb = "was" if len(fault.starting) == 1 else "were"
        return f"{join_names(fault.starting)} {verb} still starting after: {describe(fault)}"
    return f"after the end of: {describe(fault)}"


def _name_others(faults: Sequence[Fault], begin_ms: float) -> str:
    """Name the other faults of a gap, which may have caused or prolonged it."""
    named = [
        _name_earlier(fault, begin_ms) if fault.at_ms < begin_ms else f"then {describe(fault)}"
        for fault in faults
    ]
    if len(named) > OTHER_FAULTS_NAMED:
        named[OTHER_FAULTS_NAMED:] = [
            f"and {counted(len(named) - OTHER_FAULTS_NAMED, 'more fault')}"
        ]
    return "".join(f"; {words}" for words in named)


def record_starts(
    faults: Sequence[Fault], events: Sequence[Mapping[str, Any]], ended_ms: float
) -> None:
    """Give each fault the nodes that were still starting after its end, and until when.

    A node is starting until its first event. ``ended_ms`` is the end of the recording.
    """
    changes = [
        (at_ms, {node.id for node in health.nodes if node.condition == "starting"})
        for at_ms, health in timeline(events, [])
    ]
    for fault in faults:
        if fault.undone_ms is None:
            continue
        starting = {name for name, state in fault.processes.items() if state == UP}
        earlier = [names for at_ms, names in changes if at_ms <= fault.undone_ms]
        starting &= earlier[-1] if earlier else set()
        if not starting:
            continue
        fault.starting = [name for name in fault.targets if name in starting]
        fault.starting_until_ms = max(ended_ms, fault.undone_ms)
        for at_ms, names in changes[len(earlier) :]:
            if not (starting := starting & names):
                fault.starting_until_ms = at_ms
                break
