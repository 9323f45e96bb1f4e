"""Orders the events of all nodes, causes before their effects, and adds explanations to them."""

from collections.abc import Mapping
from typing import Any

from raftcache.status import Status

from .elections import Election, Elections, explain, summarize
from .sentences import narrate, narrate_repair


def order_of(event: Mapping[str, Any]) -> tuple[float, int]:
    """Return the key by which events are sorted.

    Events of the same time are sorted by the steps of an election.
    """
    return time_of(event), _step_of(event)


def time_of(event: Mapping[str, Any]) -> float:
    """Return the time of an event in milliseconds, as exactly as it is known."""
    # `t_us` is optional: events of early builds, for example, have only `t_ms`.
    exact = event.get("t_us")
    return exact / 1_000 if isinstance(exact, int | float) else float(event["t_ms"])


def _step_of(event: Mapping[str, Any]) -> int:
    match event.get("kind"):
        case "process" | "members" | "fault" | "undone" | "fault_set" | "fault_cleared":
            return 0
        case "stopping" | "transfer" | "leader_gone" | "peer_disconnected":
            return 1
        case "leader_lost":
            return 2
        case "election_started":
            return 4 if event.get("stage") == "pre_vote" else 6
        case "vote_granted" | "vote_refused":
            return 5 if event.get("pre_vote") else 7
        case "role":
            return {"pre_candidate": 3, "candidate": 6, "leader": 8}.get(str(event.get("role")), 4)
        case _:
            return 9


class Narrator:
    """Adds ``text`` to events that are worth a sentence, and events for elections and repairs."""

    def __init__(self) -> None:
        self._elections = Elections()
        self._last_term = 0

    def add(self, event: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Return the event with its text, and the election or the repair that it completes."""
        if event.get("kind") == "status":
            return [dict(event), *self._past_election(Status.of(event))]
        line = narrate(dict(event))
        told = [{**event, "text": line.text} if line is not None else dict(event)]
        if repair := narrate_repair(event):
            fields = {"what": "log repaired", "is_fault": False, "nodes": [event.get("node")]}
            told.append({"t_ms": repair.at_ms, "kind": "history", **fields, "text": repair.text})
        election = self._elections.add(event)
        if election is not None:
            told.append(self._describe(election))
        return told

    def _past_election(self, status: Status) -> list[dict[str, Any]]:
        """Return the election of the present leader, if it was before the first event."""
        past = status.election
        if past is None or past.term <= self._last_term:
            return []
        leader = status.node
        self._elections.leader = leader
        election = Election(
            began_ms=past.started_ms,
            won_ms=past.won_ms,
            leader=leader,
            term=past.term,
            reason=past.reason,
            votes=past.votes,
        )
        return [self._describe(election)]

    def _describe(self, election: Election) -> dict[str, Any]:
        self._last_term = max(self._last_term, election.term)
        return {
            "t_ms": election.won_ms,
            "kind": "election",
            "node": election.leader,
            "term": election.term,
            "began_ms": election.began_ms,
            "before": election.before,
            "votes": election.votes,
            "text": summarize(election),
            "details": explain(election)[1:],
        }
