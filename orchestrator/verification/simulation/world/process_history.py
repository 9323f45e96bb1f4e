"""What the invariants remember about a process from its earlier turns."""

from collections import deque
from dataclasses import dataclass, field

import msgspec

from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Entry, Index, Role, ServerId, Term

TICKS = 3
"""How many of the last ticks are remembered."""


class Snapshot(msgspec.Struct, frozen=True):
    """The values of a server's state that the invariants compare before and after a step."""

    current_term: Term
    voted_for: ServerId | None
    commit_index: Index
    last_applied: Index
    role: Role
    base_index: Index
    last_index: Index
    transfer: tuple[ServerId | None, int]
    """The target of a leadership transfer, and its age in ticks."""
    entries: tuple[Entry, ...]
    """The entries after ``base_index``; empty without ``with_log``."""


@dataclass(slots=True)
class KnownMembers:
    """The members, as far as a node knows."""

    configurations: tuple[tuple[Index, Configuration], ...]
    commit_index: Index
    leader_id: ServerId | None


@dataclass(slots=True)
class ProcessHistory:
    """The values of one process after its earlier turns; a restarted node has a new process."""

    sent: tuple[Term, Role] | None = None
    """Its term and role after the last turn whose output has left completely.

    A node that is paused while it sends, sends the rest later.
    """
    members_sent: KnownMembers | None = None
    """The members that the node knew then."""
    role: tuple[Term, Role] | None = None
    leads_since: tuple[Term, int] | None = None
    """If the node leads: the term, and the tick since when."""
    led_term: Term = 0
    """The last term in which the node followed a leader, or committed an entry as the leader."""
    led_since: int = 0
    """The tick at which it first did so in that term."""
    votes_from: Term = 1
    """The first term in which it can have voted since it last had a leader."""
    backoff_ticks: int = 0
    """What the backoff adds to its longest election timeout."""
    transfer: tuple[ServerId, int] | None = None
    """The target of its leadership transfer, and the tick since when."""
    removed_at: int | None = None
    """The tick at which the node learned of its removal."""
    read_index: tuple[Term, ServerId, int] | None = None
    """Its open ReadIndex request: term, leader, and the tick at which it was last sent."""
    early_pre_vote: bool = False
    """Whether the node was in an early pre-vote."""
    early_causes: set[tuple[ServerId, Term]] = field(default_factory=set)
    """The dead leaders because of which the node began an early pre-vote."""
    ticks: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=TICKS))
    """The last ticks that were counted, and when."""
    notified_watches: int = 0
    """How many watches the node has notified since its last turn."""

    # Of leaders

    change: tuple[Term, Index] | None = None
    """The last membership change that the node has begun."""
    contacts: dict[ServerId, int] = field(default_factory=dict)
    """The ticks since the node heard each peer."""
    read_round: tuple[tuple[Term, int], int] = ((0, 0), 0)
    """The term and number of its last ReadIndex round, and how many reads that covers."""
    searched_index: Index = 0
    """The last entry that was searched for a new version."""
    time: tuple[tuple[Term, Index], int, int] = ((0, 0), 0, 0)
    """Its term and configuration, its first tick with these, and the cluster time."""
    match_index: tuple[Term, dict[ServerId, Index]] = (0, {})
    """Its term, and ``matchIndex`` of each peer."""
    voters_index: Index = 0
    """The last configuration whose new voters were checked."""

    state: Snapshot | None = None
    """Its state after its last turn, without the log."""
    whole_state: Snapshot | None = None
    """Its state at the last comparison of whole logs."""
    replied: tuple[Term, int] = (0, 0)
    """The term and revision in its last reply."""
