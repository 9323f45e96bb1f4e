"""Describes single events in sentences, each with the rule of the Raft paper behind it."""

from collections.abc import Mapping
from typing import Any, TypeAlias

import msgspec

from raftcache.common.text.names import join_names

Event: TypeAlias = dict[str, Any]
"""``t_ms`` (CLOCK_MONOTONIC), ``node``, ``term``, ``kind``, and the fields of that kind."""


class Line(msgspec.Struct, frozen=True):
    """One line of the demo: time (CLOCK_MONOTONIC), text and rule."""

    at_ms: float
    text: str
    rule: str = ""
    headline: bool = False


class Rules:
    """Rules of Raft. "§" and "Figure" refer to the extended version of the paper.

    Each fits on one line of the terminal.
    """

    QUORUM = "two of three are a majority, and a majority is enough (§2)"
    COMMIT = "an acknowledged write is on the disks of a majority (§5.3, §5.4.2)"
    SILENCE = "a follower without a leader starts an election (§5.2)"
    PRE_VOTE = "it asks before it raises the term (thesis §9.6)"
    PRE_YES = "the log is as up to date, and there is no leader (§5.4.1)"
    CANDIDATE = "it raises the term and votes for itself (§5.2, Figure 2)"
    VOTE = "one vote per term, on disk before it is sent (§5.2, Figure 2)"
    REFUSED = "none for an older log, a second candidate, beside a leader (§5.4.1)"
    UP_TO_DATE = "no vote for a log that is behind the voter's own (§5.4.1)"
    ELECTED = "a majority of votes elects the leader: one per term (§5.2)"
    FOLLOWS = "a leader's heartbeat ends the election for the others (§5.2)"
    STEPS_DOWN = "a higher term, or no contact to a majority (§5.1, thesis §6.2)"
    LOST_ELECTION = "no majority: it tries again after a random time (§5.2)"
    RESTART = "it reads term, vote and log from its disk (Figure 2)"
    CATCH_UP = "the leader finds where the logs agree, and sends the rest (§5.3)"
    OWN_TERM = "only entries of the leader's term commit by counting (§5.4.2)"
    READ = "a majority confirms each read, so it is never outdated (§8)"
    SNAPSHOT = "the leader sends a snapshot instead of compacted entries (§7)"
    SAFETY = "all nodes apply the same command at the same index (§5.4.3)"


def narrate(event: Event) -> Line | None:
    """Return the line of an event; None if the event is unimportant, or of an unknown kind."""
    at_ms = event.get("t_ms")
    node = event.get("node", "")
    if not isinstance(at_ms, int | float) or not isinstance(node, str):
        return None
    line = _describe(event, node) or _repair(event, node)
    return None if line is None else msgspec.structs.replace(line, at_ms=float(at_ms))


def narrate_repair(event: Mapping[str, Any]) -> Line | None:
    """Return the line of an event in which a leader overwrites a log; None for other events."""
    return narrate(dict(event)) if event.get("kind") in {"truncated", "installed"} else None


def _describe(event: Event, node: str) -> Line | None:
    term = event.get("term")
    leader = event.get("leader")
    reason = f" ({event['reason']})" if event.get("reason") else ""
    match event.get("kind"):
        case "fault":
            fault = event["fault"]
            targets = ", ".join(fault["targets"])
            text = f"{fault['action']} {targets}, the leader of term {fault['term']}"
            return Line(0, text, Rules.QUORUM, headline=True)
        case "undone":
            text = f"{', '.join(event['fault']['targets'])} is started again"
            return Line(0, text, Rules.RESTART, headline=True)
        case "role":
            return _role(event, node)
        # In the next stage it is a candidate, which has a line of its own.
        case "election_started" if event.get("stage") == "pre_vote":
            return Line(0, f"{node} asks for pre-votes{reason}", Rules.PRE_VOTE)
        case "vote_granted" | "vote_refused":
            return _vote(event, node)
        case "leader" if leader not in (None, node):
            return Line(0, f"{node} follows {leader} in term {term}", Rules.FOLLOWS)
        # If it was the leader, it steps down, which has a line of its own.
        case "leader_lost" if (lost := leader or "its leader") != node:
            return Line(0, f"{node} has no contact to {lost}{reason}", Rules.SILENCE)
        case "peer_disconnected":
            peer = event.get("peer") or "a peer"
            return Line(0, f"{node} finds the port of {peer} closed", Rules.SILENCE)
        case "ready":
            return Line(0, f"{node} is ready", Rules.CATCH_UP)
        case _:
            return None


def _role(event: Event, node: str) -> Line | None:
    term = event.get("term")
    match event.get("role"):
        case "leader":
            votes = event.get("votes") or []
            by = f", by the votes of {join_names(votes)}" if votes else ""
            return Line(0, f"{node} leads in term {term}{by}", Rules.ELECTED, headline=True)
        case "candidate":
            return Line(0, f"{node} is a candidate in term {term}", Rules.CANDIDATE)
        case "follower" if event.get("was") == "leader":
            return Line(0, f"{node} steps down in term {term}", Rules.STEPS_DOWN)
        case "follower" if event.get("was") == "candidate" and not event.get("leader"):
            return Line(0, f"{node} lost the election of term {term}", Rules.LOST_ELECTION)
    return None


def _repair(event: Event, node: str) -> Line | None:
    match event.get("kind"):
        case "truncated":
            leader = f"the leader of term {event.get('term')}"
            text = f"{node} repairs its log: {leader} overwrites its {_overwritten(event)}"
            return Line(0, text, Rules.CATCH_UP)
        case "installed":
            replaced = f"its log up to entry {event.get('index')}"
            return Line(0, f"{node} replaces {replaced} with the leader's snapshot", Rules.SNAPSHOT)
        case _:
            return None


def _overwritten(event: Event) -> str:
    first, count = event.get("first"), event.get("count")
    if first is None or count is None:  # The stored events of 0.7.0 have no count.
        return f"uncommitted entries from {first} on"
    if count == 1:
        return f"uncommitted entry {first}"
    return f"{count:,} uncommitted entries, {first} to {first + count - 1}"


def _vote(event: Event, node: str) -> Line:
    candidate = event.get("candidate")
    if event["kind"] == "vote_refused":
        what = "pre-vote" if event.get("pre_vote") else "vote"
        reason = f": {event['reason']}" if event.get("reason") else ""
        return Line(0, f"{node} refuses {candidate} a {what}{reason}", Rules.REFUSED)
    if event.get("pre_vote"):
        return Line(0, f"{node} grants {candidate} a pre-vote", Rules.PRE_YES)
    return Line(0, f"{node} votes for {candidate} in term {event.get('term')}", Rules.VOTE)
