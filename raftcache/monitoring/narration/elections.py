"""Derives elections from the events of the nodes, and explains them in sentences.

An election consists of all events since the previous election was won. A sentence says only what
these events tell: a node may break the rules.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from raftcache.common.text.names import in_order, join_names

_BEFORE_WINNER_MS_MAX: Final = 2_000
"""A node that lost its leader this long before the winner was cut off: no election began then."""


class LogEnd(NamedTuple):
    """The last entry of a log. The greater one belongs to the log that is ahead (§5.4.1)."""

    term: int
    position: int

    def __str__(self) -> str:
        """Return the entry in words."""
        return f"entry {self.position} of term {self.term}"


class Election(msgspec.Struct, frozen=True, kw_only=True):
    """One election that was won. Times are CLOCK_MONOTONIC, in milliseconds."""

    began_ms: float
    """When the first node requested votes, or lost its leader."""
    stood_ms: float | None = None
    """When the winner did, if that is known."""
    won_ms: float
    leader: str
    term: int
    before: str | None = None
    """The last known leader before."""
    reason: str
    """Why the winner started the election, as it reported."""
    backoff: float = 1
    """The factor by which failed elections had lengthened the winner's timeout."""
    votes: list[str]
    late: list[str] = []
    """Nodes whose votes were not part of the majority."""
    refusals: dict[str, str] = {}
    """Nodes that refused the winner a vote or a pre-vote for this term, with the reasons."""
    rivals: list[str] = []
    """Other candidates."""
    pre_rivals: list[str] = []
    """Other nodes that only asked for pre-votes."""
    logs: dict[str, LogEnd] = {}
    """The logs of the winner and its voters at the election, as far as they reported them."""


class Elections:
    """Collects events, which must come in the order of their times."""

    def __init__(self) -> None:
        self.leader: str | None = None
        self._begin()

    def _begin(self) -> None:
        self._signs_ms: dict[str, float] = {}
        """When each node without a leader first reported that."""
        self._answers: dict[tuple[str, Any], dict[str, Mapping[str, Any]]] = {}
        """The last answer of each node, by candidate and term. A candidate answers itself."""
        self._stages: dict[str, set[Any]] = {}
        """What each node has asked for: pre-votes, votes or both."""

    def add(self, event: Mapping[str, Any]) -> Election | None:
        """Process the next event; return the election that it completes, if any."""
        kind = event.get("kind")
        node = str(event.get("node"))
        at_ms = event.get("t_ms")
        if not isinstance(at_ms, int | float):
            return None
        if kind in {"leader_lost", "election_started"}:
            self._signs_ms.setdefault(node, float(at_ms))
        if kind == "election_started":
            self._stages.setdefault(node, set()).add(event.get("stage"))
            if event.get("stage") != "pre_vote":
                self._answers.setdefault((node, event.get("term")), {})[node] = event
        elif kind == "leader" and event.get("leader") != node:
            # It lost the election and follows a leader, as usual for a node that was cut off.
            self._signs_ms.pop(node, None)
            self._stages.pop(node, None)
            self._answers = {
                key: answers for key, answers in self._answers.items() if key[0] != node
            }
        elif kind in {"vote_granted", "vote_refused"}:
            ballot = (str(event.get("candidate")), event.get("candidate_term", event.get("term")))
            self._answers.setdefault(ballot, {})[node] = event
        elif kind == "role" and event.get("role") == "leader":
            return self._won(event, node, float(at_ms))
        return None

    def _won(self, event: Mapping[str, Any], node: str, at_ms: float) -> Election:
        votes = in_order(str(name) for name in event.get("votes") or ())
        answers = self._answers.get((node, event.get("term")), {})
        others = {name: answer for name, answer in answers.items() if name not in {node, *votes}}
        refused = {
            name: answer for name, answer in others.items() if answer["kind"] == "vote_refused"
        }
        late = [name for name in others.keys() - refused if not others[name].get("pre_vote")]
        self._stages.pop(node, None)
        pre_rivals = [name for name, stages in self._stages.items() if stages == {"pre_vote"}]
        stood_ms = self._signs_ms.get(node)
        earliest_ms = (at_ms if stood_ms is None else stood_ms) - _BEFORE_WINNER_MS_MAX
        signs_ms = [sign_ms for sign_ms in self._signs_ms.values() if sign_ms >= earliest_ms]
        election = Election(
            began_ms=min(signs_ms, default=at_ms),
            stood_ms=stood_ms,
            won_ms=at_ms,
            leader=node,
            term=int(event.get("term") or 0),
            before=self.leader,
            reason=str(event.get("reason") or ""),
            backoff=event.get("backoff", 1),
            votes=votes,
            late=in_order(late),
            refusals={
                name: str(answer.get("reason") or "no reason") for name, answer in refused.items()
            },
            rivals=in_order(self._stages.keys() - pre_rivals),
            pre_rivals=in_order(pre_rivals),
            logs={
                name: LogEnd(answer["last_log_term"], answer["last_log_index"])
                for name, answer in answers.items()
                # Votes in the stored events of 0.1.0 lack the end of the log.
                if "last_log_term" in answer and not answer.get("pre_vote")
            },
        )
        self.leader = node
        self._begin()
        return election


def explain(election: Election, nodes: Sequence[str] = ()) -> list[str]:
    """Explain an election in sentences, the first of which is a headline.

    ``nodes`` are all nodes of the cluster; nodes without an event are mentioned.
    """
    leader = election.leader
    took_ms = election.won_ms - election.began_ms
    took = f", elected in {took_ms:.0f} ms" if took_ms >= 1 else ""
    lines = [f"{leader} leads in term {election.term}{took}", f"why: {_why(election)}"]
    if election.backoff > 1:
        lines.append(
            f"earlier terms had passed without a working leader, so {leader}'s election timeout "
            f"had grown to {election.backoff:g} times the configured length"
        )
    lines += _votes(election)
    if election.votes and len(nodes) == 1:
        lines.append("it needs no vote but its own")
    if election.late:
        lines.append(f"{join_names(election.late)} voted for it too, but that was not needed")
    lines += [
        f"{voter} refused: {election.refusals[voter]}" for voter in in_order(election.refusals)
    ]
    silent = set(nodes) - {leader, *election.votes, *election.late, *election.refusals}
    if silent and election.votes:
        lines.append(f"{join_names(silent)}: no vote was heard, and none was needed")
    if election.rivals:
        lines.append(f"{join_names(election.rivals)} asked for votes as well, and did not win")
    if election.pre_rivals:
        lines.append(f"{join_names(election.pre_rivals)} asked only for pre-votes")
    return lines


def _votes(election: Election) -> Iterator[str]:
    """Yield who voted for the winner, and how their logs compare with the winner's."""
    leader = election.leader
    logs = election.logs
    voters = [name for name in election.votes if name != leader]
    known = [name for name in voters if name in logs and leader in logs]
    ahead = [name for name in known if logs[name] > logs[leader]]
    for name in ahead:
        yield (
            f"{name} voted for {leader}, although its log is ahead: it ends at {logs[name]}, "
            f"and {leader}'s at {logs[leader]}"
        )
    if fair := [name for name in known if name not in ahead]:
        whose = "their logs are" if fair[1:] else "its log is"
        yield f"{join_names(fair)} voted for {leader}: {whose} not ahead of {leader}'s"
    if unknown := [name for name in voters if name not in known]:
        yield f"{join_names(unknown)} voted for {leader}"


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
        return f"{ended[1]}, its leader, no longer accepted connections"
    handed = re.fullmatch(r"transfer from (\S+)", reason)
    if handed:
        return f"{handed[1]} transferred the leadership"
    return reason or "its reason was not heard"
