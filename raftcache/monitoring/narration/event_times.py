"""Makes the times in events of nodes on several hosts comparable."""

import time
from collections.abc import Hashable, Mapping
from typing import Any, Final, TypeAlias

from raftcache.status import Status

from .host_clocks import GATEWAY, HostClocks

VOTES: Final = frozenset({"PreVote", "PreVoteResponse", "RequestVote", "RequestVoteResponse"})
"""Messages that nodes report completely."""
KNOWN_MAX: Final = 5_000
_ENTRIES: Final = "AppendEntries"

Message = tuple[Any, ...]
ElectionEventId: TypeAlias = tuple[Hashable, ...]
"""What an event stands for, if other nodes react to it."""


class _Causality:
    """Tells the clocks that each effect came after its cause, whichever is reported first."""

    def __init__(self, clocks: HostClocks) -> None:
        self._clocks = clocks
        self._causes: dict[Message, tuple[str, float]] = {}
        """The node and the time of each event that has effects on other nodes."""
        self._effects: dict[Message, dict[str, float]] = {}
        """The same for effects, while the event that caused them has not arrived."""

    def on_cause(self, key: Message, node: str, at: float) -> None:
        """Record the first time: a repeated message may be received before it is repeated."""
        if key not in self._causes:
            self._causes[key] = (node, at)
            _trim(self._causes)
            for effect in self._effects.pop(key, {}).items():
                self._clocks.observe(node, at, *effect, now_us())

    def on_effect(self, key: Message, node: str, at: float, *, wait: bool = True) -> None:
        """Use an effect. With ``wait``, it is kept if its cause has not arrived."""
        if key in self._causes:
            self._clocks.observe(*self._causes[key], node, at, now_us())
        elif wait:
            self._effects.setdefault(key, {}).setdefault(node, at)
            _trim(self._effects)


class EventTimes:
    """Estimates the clocks from the events themselves and from requests, and converts times."""

    def __init__(self) -> None:
        self._clocks = HostClocks()
        self._compared: set[str] = set()
        self._causes: dict[Message, tuple[float, float]] = {}
        """When messages were sent and votes were requested, by the clock of the node and as it is
        shown. For a repeated message, the first time counts."""
        self._messages = _Causality(self._clocks)
        """When each message was sent, and when it was received."""
        self._steps = _Causality(self._clocks)
        """The events of elections: nodes react to others only when they have heard of them."""

    def on_reply(self, node: str, asked_us: float, status: Status) -> None:
        """Use the reply of a node to a request that was sent at ``asked_us``."""
        clock = status.clock_us
        now = now_us()
        if clock is not None:
            self._compared.add(node)
            self._clocks.observe(GATEWAY, asked_us, node, clock, now)
            self._clocks.observe(node, clock, GATEWAY, now, now)

    def on_event(self, event: Mapping[str, Any]) -> None:
        """Use an event that has just arrived."""
        now = now_us()
        node = str(event.get("node"))
        self._clocks.observe(node, _time_of(event), GATEWAY, now, now)
        if event.get("kind") != "messages":
            for cause in causes_of(event):
                self._steps.on_effect(cause, node, _time_of(event))
            if (step := step_of(event)) is not None:
                self._steps.on_cause(step, node, _time_of(event))
            return
        for at, peer, kind, *details in event["sent"]:
            if kind in VOTES or (kind == _ENTRIES and details[2]):
                self._messages.on_cause((node, peer, kind, *details), node, at)
        for at, peer, kind, *details in event["received"]:
            self._messages.on_effect((peer, node, kind, *details), node, at, wait=kind in VOTES)

    def knows(self, node: str) -> bool:
        """Return whether the clock of a node has been compared by a request."""
        return node in self._compared

    def convert(self, event: Mapping[str, Any]) -> dict[str, Any]:
        """Return an event with the times of this host.

        Call it in the order of arrival, and again until the event is shown.
        """
        node = str(event.get("node"))
        offset = self._clocks.offsets(now_us()).get(node, 0.0)
        if not offset:
            return dict(event)
        at = _time_of(event)
        shown = at - offset
        found = dict(event)
        kind = event.get("kind")
        if kind == "messages":
            found["sent"] = [
                [self._cause((node, *rest), sent, sent - offset), *rest]
                for sent, *rest in event["sent"]
            ]
            found["received"] = [
                [self._effect((peer, node, *rest), received - offset), peer, *rest]
                for received, peer, *rest in event["received"]
            ]
        for cause in causes_of(event):
            shown = self._effect(cause, shown)
        step = step_of(event)
        if step is not None:
            shown = self._cause(step, at, shown)
        if isinstance(election := event.get("election"), Mapping):
            times = {name: election[name] - offset / 1_000 for name in ("started_ms", "won_ms")}
            found["election"] = {**election, **times}
        return {**found, "t_ms": round(shown / 1_000, 3), "t_us": shown}

    def _cause(self, key: Message, at: float, shown: float) -> float:
        """Return when to show the cause of something: always at the time that was found first.

        A better estimate of the clock must not move it behind an effect that was shown already.
        """
        first = self._causes.get(key)
        if first is None or at < first[0]:
            self._causes[key] = (at, shown)
            _trim(self._causes)
            return shown
        return first[1] if at == first[0] else shown

    def _effect(self, key: Message, shown: float) -> float:
        """Return when to show an effect: not before its cause."""
        return max(shown, self._causes.get(key, (0.0, shown))[1])


def step_of(event: Mapping[str, Any]) -> ElectionEventId | None:
    """Return the step of an election that an event reports."""
    node = event.get("node")
    term = event.get("term")
    match event.get("kind"):
        case "election_started":
            # Pre-votes are requested for the next term.
            is_pre_vote = event.get("stage") == "pre_vote"
            return "request", node, int(term or 0) + is_pre_vote, is_pre_vote
        case "vote_granted" if not event.get("pre_vote"):
            return "vote", node, event.get("candidate"), event.get("candidate_term")
        case "role" if event.get("role") == "leader":
            return "leader", node, term
        case _:
            return None


def causes_of(event: Mapping[str, Any]) -> list[ElectionEventId]:
    """Return the steps on other nodes to which an event is a reaction."""
    node = event.get("node")
    term = event.get("term")
    match event.get("kind"):
        case "vote_granted" | "vote_refused":
            request = event.get("candidate_term"), bool(event.get("pre_vote"))
            return [("request", event.get("candidate"), *request)]
        case "role" if event.get("role") == "leader":
            return [
                ("vote", voter, node, term) for voter in event.get("votes") or () if voter != node
            ]
        case "leader" if event.get("leader") != node:
            return [("leader", event.get("leader"), term)]
        case _:
            return []


def _trim(known: dict[Message, Any]) -> None:
    """Forget the oldest item if there are too many."""
    if len(known) > KNOWN_MAX:
        del known[next(iter(known))]


def now_us() -> float:
    """Return the time of this host."""
    return time.monotonic_ns() / 1_000


def _time_of(event: Mapping[str, Any]) -> float:
    """Return the time of an event by the clock of its node."""
    # `t_us` is optional: events of early builds, for example, have only `t_ms`.
    return float(event.get("t_us", event["t_ms"] * 1_000))
