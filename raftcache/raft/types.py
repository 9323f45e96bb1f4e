"""The values of Raft that are written to disk or sent to other servers (Figure 2).

The options of the consensus core count time in ticks.

The core does not log. It passes an event for each transition to ``state.trace``, if that is set.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any, TypeAlias

import msgspec

Term: TypeAlias = int
"""A term: 0 before the first election; never falls (§5.1)."""

Index: TypeAlias = int
"""A log index. The first entry has index 1; 0 is the position before it (Figure 2)."""

ServerId: TypeAlias = str
"""The name and incarnation of a node, such as ``n1#1``."""


class Role(Enum):
    """The role of a server (§5.1; pre-candidate: thesis §9.6)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class EntryKind(Enum):
    """The content of a log entry."""

    NOOP = 0
    """Nothing: the first entry of a leader's term (§8)."""
    COMMANDS = 1
    """A versioned batch of commands, opaque to Raft (``raftcache.store.model.commands``)."""
    CONFIGURATION = 2
    """An encoded :class:`raftcache.raft.configuration.Configuration` (§6)."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the replicated log (Figure 2).

    The leader encodes ``data`` once. Log, disk and peers use the same bytes.
    """

    index: Index
    term: Term
    kind: EntryKind
    data: bytes = b""


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The persistent state of Figure 2 except the log, written as one atomic record.

    If term and vote were written in two steps, a server could vote twice in one term after a crash.
    """

    current_term: Term = 0
    voted_for: ServerId | None = None


@dataclass(slots=True, kw_only=True)
class RaftOptions:
    """Timeouts and limits. They never change while a server runs.

    Attributes:
        heartbeat_ticks: ticks between a leader's heartbeats, 1 or more. Too small costs CPU on
            idle clusters; too large makes followers start elections (at most a third of the
            election timeout).
        election_ticks_min: the shortest election timeout, and the time for which a server sticks
            to a leader it has heard (thesis §4.2.3). Too small: a slow turn becomes an election.
            Too large: a dead leader is replaced later.
        election_ticks_max: the longest election timeout. A leader steps down if no majority has
            answered for this long.
            The spread should be several message delays, or votes split again and again (§5.2).
        backoff_ticks_max: how far failed elections can lengthen ``election_ticks_max``. Too small:
            slow disks or links prevent every election. Too large: after their repair, the next
            election begins late.
        vote_delay_ticks: how long a granted vote waits before it is sent, so that people can watch
            an election. It must arrive before the candidate's timeout.
        append_bytes_max: bytes of entries in one AppendEntries; one entry always fits.
        inflight_messages_max: AppendEntries with entries that may be unanswered, per follower.
        inflight_bytes_max: their bytes, per follower. This limits the memory for a slow follower.
        majority_first: send entries at once only to a majority, and to the others once per tick
            (``fast_quorum``). False: send them to all at once, as in the paper.
    """

    heartbeat_ticks: int = 5
    election_ticks_min: int = 15
    election_ticks_max: int = 30
    backoff_ticks_max: int = 500
    vote_delay_ticks: int = 0
    append_bytes_max: int = 1024 * 1024
    inflight_messages_max: int = 128
    inflight_bytes_max: int = 8 * 1024 * 1024
    majority_first: bool = True

    def __post_init__(self) -> None:
        """Refuse timeouts that no leader could keep."""
        assert self.heartbeat_ticks >= 1, "a heartbeat takes at least one tick"
        assert self.election_ticks_min >= 2 * self.heartbeat_ticks, (
            "an election timeout spans at least two heartbeats"
        )
        assert self.election_ticks_max >= self.election_ticks_min, "the spread is not negative"


class TraceEvent(msgspec.Struct, frozen=True):
    """One transition of one server.

    ``kind`` is one of ``became``, ``voted``, ``refused``, ``campaigned``, ``appended``,
    ``truncated``, ``committed``, ``leader``, ``leader_gone``, ``transfer``, ``configured``,
    ``compacted``, ``installed``. ``fields`` depends on the kind.
    """

    kind: str
    server_id: ServerId
    term: Term
    role: Role
    last_index: Index
    last_term: Term
    commit_index: Index
    fields: dict[str, Any] = {}


Trace: TypeAlias = Callable[[TraceEvent], None]


def format_event(event: TraceEvent) -> str:
    """Return the event as one line, such as ``n1@4 became leader  last=42@3 commit=41``."""
    details = " ".join(f"{name}={value}" for name, value in event.fields.items())
    parts = [
        f"{event.server_id}@{event.term}",
        event.kind,
        *([details] if details else []),
        f" last={event.last_index}@{event.last_term}",
        f"commit={event.commit_index}",
    ]
    return " ".join(parts)
