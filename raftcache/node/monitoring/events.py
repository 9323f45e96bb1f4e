"""Publishes and logs what happens in a node.

Published kinds: ``role``, ``vote_granted``, ``vote_refused``, ``election_started``, ``leader``,
``leader_gone``, ``leader_lost``, ``transfer``, ``truncated``, ``commit``, ``ready``, ``stopping``,
``slow_turn``, ``slow_disk``, ``joining``, ``joined``, ``cluster_created``, ``member_change``,
``member_promoted``, ``member_removed``, ``data_is_gone``, and those of ``snapshots``. Nothing
depends on their delivery.
"""

import logging
import re
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from raftcache.common.text.names import name_of
from raftcache.raft.types import Index, ServerId, Term, TraceEvent, format_event

EventSink: TypeAlias = Callable[[str, dict[str, Any]], None]
"""Takes the kind and the fields of an event."""

COMMIT_MS = 200
"""How often the commit index is published. At every tick, sending it to 20 subscribers would take
more CPU time than the writes."""
REPEAT_MS: Final = 60_000
"""How often the same transition is logged. A node without a quorum starts an election several times
per second, and the others refuse it as often."""
REMEMBERED_MAX: Final = 100

_WARNINGS = frozenset({"data_is_gone", "member_removed", "snapshot_damaged"})
_log = logging.getLogger("raftcache.node")
_INCARNATION = re.compile(r"#\d+\b")

_KINDS = {
    "became": "role",
    "voted": "vote_granted",
    "refused": "vote_refused",
    "campaigned": "election_started",
}
"""The published kinds of transitions that Raft's core names otherwise."""
_QUIET = frozenset({"committed", "appended", "leader", "compacted"})
"""These are published elsewhere: by :meth:`EventBridge.on_tick`, with a change of role or leader,
and by ``snapshots``. Truncating the log in memory would cause an event at every tick."""


class EventBridge:
    """Turns the trace of Raft's core into log lines and published events."""

    def __init__(self, publish: EventSink) -> None:
        self._publish = publish
        self._logged: dict[str, int] = {}
        """When each transition was logged, in the order of time."""
        self._now_ms = 0
        self._leader: ServerId | None = None
        """The leader that was published last."""
        self._published_commit: Index = 0
        self._commit_ms = 0
        self.elections = 0
        """The elections that this node has started, unless they ended before the vote."""

    def on_trace(self, event: TraceEvent) -> None:
        """Process one transition of Raft's core."""
        if event.kind == "leader":
            self.on_leader(event.term, event.fields["leader"])
        if event.kind in _QUIET:
            return
        if _has_no_leader(event):
            self.on_leader(event.term, None)
        if event.kind == "campaigned" and event.fields["stage"] == "request_vote":
            self.elections += 1
        self._log_transition(event)
        fields = {name: without_incarnations(value) for name, value in event.fields.items()}
        if event.kind in {"voted", "campaigned"}:
            fields |= {"last_log_index": event.last_index, "last_log_term": event.last_term}
        self._publish(_KINDS.get(event.kind, event.kind), {"term": event.term, **fields})

    def on_leader(self, term: Term, leader: ServerId | None) -> None:
        """Publish the leader that this node knows, if it has changed."""
        before, self._leader = self._leader, leader
        if leader == before:
            return
        if leader is not None:
            self._logged.clear()  # With a leader, all transitions are logged again.
            self._publish("leader", {"term": term, "leader": name_of(leader)})
        elif before is not None:
            self._publish("leader_lost", {"term": term, "leader": name_of(before)})

    def on_tick(self, now_ms: int, term: Term, commit_index: Index) -> None:
        """Publish the commit index if it has changed, at most every :data:`COMMIT_MS`."""
        self._now_ms = now_ms
        if commit_index != self._published_commit and now_ms >= self._commit_ms + COMMIT_MS:
            self._published_commit = commit_index
            self._commit_ms = now_ms
            self._publish("commit", {"term": term, "index": commit_index})

    def on_slow_turn(self, term: Term, turn_ms: float, cpu_ms: float) -> None:
        """Publish that a turn took long.

        It is not logged, because every turn may be slow under full load.
        """
        fields = {"ms": round(turn_ms, 1), "cpu_ms": round(cpu_ms, 1)}
        self._publish("slow_turn", {"term": term, **fields})

    def publish(self, kind: str, term: Term, **fields: Any) -> None:
        """Publish an event of the node itself, and log it as in ``joined incarnation=2``."""
        if list(fields) == ["reason"]:
            line = f"{kind}: {fields['reason']}"
        else:
            line = " ".join([kind, *(f"{name}={_text(value)}" for name, value in fields.items())])
        _log.log(logging.WARNING if kind in _WARNINGS else logging.INFO, "%s", line)
        self._publish(kind, {"term": term, **fields})

    def _log_transition(self, event: TraceEvent) -> None:
        """Log a transition of Raft's core, unless the same one was logged a moment ago."""
        if not _log.isEnabledFor(logging.INFO):
            return
        line = format_event(event)
        logged_ms = self._logged.get(line)
        if logged_ms is not None and self._now_ms < logged_ms + REPEAT_MS:
            return
        self._logged.pop(line, None)
        if len(self._logged) >= REMEMBERED_MAX:
            del self._logged[next(iter(self._logged))]
        self._logged[line] = self._now_ms
        _log.info("%s", line)


def _text(value: Any) -> str:
    return ",".join(map(str, value)) if isinstance(value, list) else str(value)


def _has_no_leader(event: TraceEvent) -> bool:
    """Return whether a transition is a consequence of the loss of the leader."""
    if event.kind == "became":
        return event.fields["role"] in {"pre_candidate", "candidate"}
    return event.kind == "voted" and not event.fields["pre_vote"]


def without_incarnations(value: Any) -> Any:
    """Return a text of Raft's core, or a list of texts, without incarnations."""
    if isinstance(value, list):
        return [without_incarnations(item) for item in value]
    return _INCARNATION.sub("", value) if isinstance(value, str) else value
