"""The elections of a run, in sentences and with their messages."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftcache.narration.elections import Election, Elections, explain

from .run import Fault, Run

_AFTER_FAULT_MS_MAX: Final = 5_000
"""An election that is won later than this after a fault has another cause."""
_NOUNS: Final = {"isolate": "isolation", "link": "link fault"}


def after_fault(election: Election, fault_ms: float, action: str) -> str:
    """Say how long after a fault an election was won; nothing if the fault is not its cause."""
    after_ms = election.won_ms - fault_ms
    if not 0 <= after_ms < _AFTER_FAULT_MS_MAX:
        return ""
    return f", {after_ms:.0f} ms after the {_NOUNS.get(action, action)}"


def elections_of(run: Run) -> list[Election]:
    """Return the elections that were won during the load."""
    found = map(Elections().add, run.events)
    return [one for one in found if one is not None and one.won_ms >= run.began_ms]


def describe_elections(
    run: Run, elections: Sequence[Election], lanes: Sequence[Mapping[str, Any]]
) -> Iterable[dict[str, Any]]:
    """Yield each election as the page shows it."""
    before_ms = float("-inf")
    for election in elections:
        won = run.since(election.won_ms)
        present = (one for one in lanes if one["from"] <= won and one["condition"] != "removed")
        nodes = {one["node"] for one in present if won <= one["to"]}
        faults = [one for one in run.faults if before_ms < one.from_ms <= election.won_ms]
        last = max(faults, key=lambda one: one.from_ms, default=None)
        yield {
            "began": run.since(election.began_ms),
            "won": won,
            "lines": _lines(election, [*nodes], last),
            "messages": [*_messages(run, election)],
        }
        before_ms = election.won_ms


def _lines(election: Election, nodes: Sequence[str], fault: Fault | None) -> list[str]:
    """Explain an election. Its headline counts from the fault, as the terminal does."""
    headline, *lines = explain(election, nodes)
    if fault is not None and (after := after_fault(election, fault.from_ms, fault.action)):
        headline = f"{election.leader} leads in term {election.term}{after}"
    return [headline, *lines]


def _messages(run: Run, election: Election) -> Iterable[dict[str, Any]]:
    for event in run.events:
        at_ms, kind, node = event.get("t_ms"), event.get("kind"), str(event.get("node"))
        if not isinstance(at_ms, int | float) or "node" not in event:
            continue
        if not election.began_ms <= at_ms <= election.won_ms:
            continue
        message = {"at": run.since(at_ms), "from": node, "to": node}
        vote = "pre-vote" if event.get("pre_vote") else "vote"
        if kind == "election_started":
            is_pre = event.get("stage") == "pre_vote"
            text = "asks for pre-votes" if is_pre else f"asks for votes in term {event['term']}"
            yield {**message, "text": text, "granted": None}
        elif kind in {"vote_granted", "vote_refused"} and event.get("candidate"):
            is_granted = kind == "vote_granted"
            text = vote if is_granted else f"no {vote}"
            yield {**message, "to": event["candidate"], "text": text, "granted": is_granted}
