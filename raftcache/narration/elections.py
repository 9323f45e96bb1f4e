"""Derives elections from the events of the nodes, and explains them in sentences.

An election consists of all events since the last one was won.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from .names import in_order, join_names

_BEFORE_WINNER_MS_MAX: Final = 2_000
"""A node that has lost its leader so long before the winner was cut off: no election began then."""


class Election(msgspec.Struct, frozen=True, kw_only=True):
    """One election that was won. Times are CLOCK_MONOTONIC, in milliseconds."""

    began_ms: float
    """When the first node requested votes, or lost its leader."""
    stood_ms: float | None = None
    """When the winner did, if that is known."""
    won_ms: float
    leader: str
    term: int
    before: str | None
    """The last known leader before."""
    reason: str
    """Why the winner started the election, as it reported."""
    votes: list[str]
    late: list[str]
    """Nodes whose votes came after the majority was reached."""
    refusals: dict[str, str]
    """Nodes that refused the winner a vote, with the reasons."""
    rivals: list[str]
    """Other candidates."""


class Elections:
    """Collects events, which must come in the order of their times."""

    def __init__(self) -> None:
        self.leader: str | None = None
        self._begin()

    def _begin(self) -> None:
        self._signs_ms: dict[str, float] = {}
        """When each node without a leader first reported that."""
        self._refusals: dict[str, dict[str, str]] = {}
        self._granted: dict[str, set[str]] = {}
        self._rivals: set[str] = set()

    def add(self, event: Mapping[str, Any]) -> Election | None:
        """Process the next event; return the election that it completes, if any."""
        kind, node, at_ms = event.get("kind"), str(event.get("node")), event.get("t_ms")
        if not isinstance(at_ms, int | float):
            return None
        if kind in {"leader_lost", "election_started"}:
            self._signs_ms.setdefault(node, float(at_ms))
        if kind == "election_started":
            self._rivals.add(node)
        elif kind == "leader" and event.get("leader") != node:
            # It lost the election and follows a leader, as usual for a node that was cut off.
            self._signs_ms.pop(node, None)
            self._refusals.pop(node, None)
            self._rivals.discard(node)
        elif kind == "vote_granted" and not event.get("pre_vote"):
            self._granted.setdefault(str(event.get("candidate")), set()).add(node)
        elif kind == "vote_refused":
            candidate = str(event.get("candidate"))
            reason = str(event.get("reason") or "for no reason it gave")
            self._refusals.setdefault(candidate, {})[node] = reason
        elif kind == "role" and event.get("role") == "leader":
            return self._won(event, node, float(at_ms))
        return None

    def _won(self, event: Mapping[str, Any], node: str, at_ms: float) -> Election:
        votes = in_order(str(name) for name in event.get("votes") or ())
        refused = {
            voter: reason
            for voter, reason in self._refusals.get(node, {}).items()
            if voter not in votes
        }
        late = in_order(self._granted.get(node, set()) - set(votes) - {node})
        stood_ms = self._signs_ms.get(node)
        earliest_ms = (at_ms if stood_ms is None else stood_ms) - _BEFORE_WINNER_MS_MAX
        signs_ms = [one for one in self._signs_ms.values() if one >= earliest_ms]
        election = Election(
            began_ms=min(signs_ms, default=at_ms),
            stood_ms=stood_ms,
            won_ms=at_ms,
            leader=node,
            term=int(event.get("term") or 0),
            before=self.leader,
            reason=str(event.get("reason") or ""),
            votes=votes,
            late=late,
            refusals={voter: why for voter, why in refused.items() if voter not in late},
            rivals=in_order(self._rivals - {node}),
        )
        self.leader = node
        self._begin()
        return election


def explain(election: Election, nodes: Sequence[str] = ()) -> list[str]:
    """Explain an election in sentences, the first of which is a headline.

    ``nodes`` are all nodes of the cluster; those without an event are mentioned.
    """
    leader = election.leader
    took_ms = election.won_ms - election.began_ms
    took = f", elected in {took_ms:.0f} ms" if took_ms >= 1 else ""
    lines = [f"{leader} leads in term {election.term}{took}", f"why: {_why(election)}"]
    others = [name for name in election.votes if name != leader]
    if others:
        whose = "its log is not ahead" if len(others) == 1 else "their logs are not ahead"
        heard = "it hears" if len(others) == 1 else "they hear"
        free = "" if election.reason.startswith("transfer") else f", and {heard} no leader"
        lines.append(f"{join_names(others)} voted for {leader}: {whose} of {leader}'s{free}")
    elif election.votes and len(nodes) == 1:
        lines.append("it needs no vote but its own")
    if election.late:
        lines.append(f"{join_names(election.late)} did too, when a majority was there already")
    lines += [
        f"{voter} did not: {election.refusals[voter]}" for voter in in_order(election.refusals)
    ]
    silent = set(nodes) - {leader, *election.votes, *election.late, *election.refusals}
    if silent and election.votes:
        lines.append(f"{join_names(silent)}: no vote was heard, and none was needed")
    if election.rivals:
        lines.append(f"{join_names(election.rivals)} asked for votes as well, and got too few")
    return lines


def summarize(election: Election) -> str:
    """Explain an election in one sentence."""
    why = re.sub(rf"^{re.escape(election.leader)} ", "it ", _why(election))
    text = f"{election.leader} leads in term {election.term}, because {why}"
    others = [name for name in election.votes if name != election.leader]
    if others:
        text += f"; {join_names(others)} voted for it"
    return text


def _why(election: Election) -> str:
    reason = election.reason
    silent = re.fullmatch(r"timeout: (\S+) is silent", reason)
    if silent:
        return (
            f"{election.leader} heard nothing from {silent[1]}, its leader, for a whole election "
            "timeout"
        )
    if reason == "timeout: no leader known":
        return f"{election.leader} knew no leader for a whole election timeout"
    ended = re.fullmatch(r"connection refused: (\S+) is gone", reason)
    if ended:
        return f"the process of {ended[1]}, its leader, has ended"
    handed = re.fullmatch(r"transfer from (\S+)", reason)
    if handed:
        return f"{handed[1]} transferred the leadership"
    return reason or "its reason was not heard"
