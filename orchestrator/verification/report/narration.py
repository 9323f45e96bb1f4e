"""Describes a run in sentences: its elections with their messages, and a summary."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftcache.common.text.names import in_order
from raftcache.monitoring.narration.elections import Election, Elections, explain
from raftcache.monitoring.narration.sentences import narrate_repair

from ...display import counted
from .run import Fault, Run

_AFTER_FAULT_MS_MAX: Final = 5_000
"""An election that begins later than this after a fault has another cause."""
_NOUNS: Final = {
    "isolate": "isolation",
    "link": "link fault",
    "disk": "disk fault",
    "add": "addition",
    "remove": "removal",
    "heal": "repair",
    "resume": "end of the pause",
}
_NAMED_MAX: Final = 3
"""More faults or elections than this are only counted."""
_KINDS_CHARACTERS_MAX: Final = 70


def after_fault(election: Election, faults: Iterable[Fault]) -> str:
    """Say how long after its cause an election was won; nothing if the cause is not known.

    ``faults`` are the faults since the last election. Of the faults before the winner was without a
    leader, the cause is the last one that ended the leadership, or else the only one.
    """
    stood_ms = election.stood_ms or election.won_ms
    recent = [
        fault
        for fault in faults
        if fault.action not in {"run", "say"}
        and 0 <= stood_ms - fault.from_ms < _AFTER_FAULT_MS_MAX
    ]
    causes = [fault for fault in recent if fault.ends_leadership or len(recent) == 1]
    if not causes:
        return ""
    cause = max(causes, key=lambda fault: fault.from_ms)
    noun = _NOUNS.get(cause.action, cause.action)
    return f", {election.won_ms - cause.from_ms:.0f} ms after the {noun}"


def elections_of(run: Run) -> list[Election]:
    """Return the elections that were won during the load."""
    found = map(Elections().add, run.events)
    return [
        election for election in found if election is not None and election.won_ms >= run.began_ms
    ]


def describe_elections(
    run: Run, elections: Sequence[Election], lanes: Sequence[Mapping[str, Any]]
) -> Iterable[dict[str, Any]]:
    """Yield each election as the page shows it."""
    before_ms = float("-inf")
    for election in elections:
        won = run.since(election.won_ms)
        present = (lane for lane in lanes if lane["from"] <= won and lane["condition"] != "removed")
        nodes = {lane["node"] for lane in present if won <= lane["to"]}
        faults = [fault for fault in run.faults if before_ms < fault.from_ms]
        messages = list(_messages(run, election))
        ends = {message[end] for message in messages for end in ("from", "to")}
        yield {
            "began": run.since(election.began_ms),
            "won": won,
            "nodes": in_order({*nodes, *ends}),
            "lines": _lines(election, list(nodes), after_fault(election, faults)),
            "messages": messages,
        }
        before_ms = election.won_ms


def _lines(election: Election, nodes: Sequence[str], after: str) -> list[str]:
    """Explain an election. Its headline counts from the fault, as the terminal does."""
    headline, *lines = explain(election, nodes)
    if after:
        headline = f"{election.leader} leads in term {election.term}{after}"
    return [headline, *lines]


def _messages(run: Run, election: Election) -> Iterable[dict[str, Any]]:
    for event in run.events:
        at_ms = event.get("t_ms")
        kind = event.get("kind")
        node = str(event.get("node"))
        if not isinstance(at_ms, int | float) or "node" not in event:
            continue
        if not election.began_ms <= at_ms <= election.won_ms:
            continue
        is_pre = bool(event.get("pre_vote")) or event.get("stage") == "pre_vote"
        message = {"at": run.since(at_ms), "from": node, "to": node, "is_pre_vote": is_pre}
        vote = "pre-vote" if is_pre else "vote"
        if kind == "election_started":
            text = "asks for pre-votes" if is_pre else f"asks for votes in term {event['term']}"
            yield {**message, "text": text, "granted": None}
        elif kind in {"vote_granted", "vote_refused"} and event.get("candidate"):
            is_granted = kind == "vote_granted"
            text = vote if is_granted else f"no {vote}"
            yield {**message, "to": event["candidate"], "text": text, "granted": is_granted}


def describe_repairs(run: Run) -> Iterable[dict[str, Any]]:
    """Yield each repair of a log since the load began."""
    for event in run.events:
        if (repair := narrate_repair(event)) and repair.at_ms >= run.began_ms:
            yield {"at": run.since(repair.at_ms), "text": repair.text}


def summarize(run: Run, elections: Sequence[Election]) -> str:
    """Return the two sentences."""
    writes = ""
    if run.longest_gap_ms is not None:
        writes = f"; the longest time without a write was {run.longest_gap_ms:,.0f} ms"
    nodes = counted(len(run.nodes), "node")
    skipped = f"; {counted(len(run.skipped), 'step')} could not be executed" if run.skipped else ""
    return f"{nodes} ran with {_faults(run)}{skipped}. {_elections(elections)}{writes}."


def _faults(run: Run) -> str:
    others = sum(fault.is_harmless for fault in run.faults)
    faults = len(run.faults) - others
    counts = counted(faults, "fault") if faults else "no fault"
    if others:
        counts += f" and {counted(others, 'other step')}"
    if len(run.faults) <= _NAMED_MAX:
        parts = [
            f"{fault.text} at {run.since(fault.from_ms) / 1_000:.1f} s" for fault in run.faults
        ]
    else:
        parts = list(_kinds(run))
    separator = "; " if any("," in part for part in parts) else ", "
    return f"{counts}: {separator.join(parts)}" if parts else counts


def _kinds(run: Run) -> Iterable[str]:
    """Yield the most frequent kinds of faults, and then the other steps."""
    characters = 0
    counts = Counter((fault.is_harmless, fault.kind or fault.action) for fault in run.faults)
    for (_, kind), count in sorted(counts.most_common(), key=lambda item: item[0][0]):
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
    then = "".join(f", then {successor.leader} in term {successor.term}" for successor in later)
    return f"The cluster elected {first.leader} in term {first.term}{then}"
