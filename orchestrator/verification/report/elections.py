"""The elections of a run, in sentences and with their messages."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftcache.narration.elections import Election, Elections, explain
from raftcache.narration.names import in_order

from .run import Fault, Run

_AFTER_FAULT_MS_MAX: Final = 5_000
"""An election that begins later than this after a fault has another cause."""
_NOUNS: Final = {
    "isolate": "isolation",
    "link": "link fault",
    "add": "addition",
    "remove": "removal",
    "heal": "repair",
    "resume": "end of the pause",
}


def after_fault(election: Election, faults: Iterable[Fault]) -> str:
    """Say how long after its cause an election was won; nothing if the cause is not known.

    ``faults`` are those since the last election. Of those before the winner was without a leader,
    the cause is the last one that ended the leadership, or else the only one.
    """
    stood_ms = election.stood_ms or election.won_ms
    recent = [
        one
        for one in faults
        if one.action != "run" and 0 <= stood_ms - one.from_ms < _AFTER_FAULT_MS_MAX
    ]
    causes = [one for one in recent if one.ends_leadership or len(recent) == 1]
    if not causes:
        return ""
    cause = max(causes, key=lambda one: one.from_ms)
    noun = _NOUNS.get(cause.action, cause.action)
    return f", {election.won_ms - cause.from_ms:.0f} ms after the {noun}"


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
        faults = [one for one in run.faults if before_ms < one.from_ms]
        messages = [*_messages(run, election)]
        ends = {one[end] for one in messages for end in ("from", "to")}
        yield {
            "began": run.since(election.began_ms),
            "won": won,
            "nodes": in_order({*nodes, *ends}),
            "lines": _lines(election, [*nodes], after_fault(election, faults)),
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
        at_ms, kind, node = event.get("t_ms"), event.get("kind"), str(event.get("node"))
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
