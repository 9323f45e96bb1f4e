"""The state that the parts of a node share.

``Server`` extends it, and creates each part with it and with the other parts that this one needs.
A part sees only what is declared here, so none depends on the server.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from ..metrics import Counters
from ..protocol.replies import Leader, ReplyHeader
from ..raft.core import Raft
from ..raft.types import Index, Role, ServerId
from ..settings import Limits
from ..store.commands import Command
from ..store.machine import StateMachine
from ..transport.fault_injection import LinkFaults
from .budget import Budget
from .interfaces import NodeInfo, Storage
from .messages.outbox import Outbox
from .messages.replies import ReplySender
from .monitoring.events import EventBridge
from .scheduler import Scheduler

Propose: TypeAlias = Callable[[Sequence[Command]], Index]
"""Appends commands of the leader itself to the log, as one entry; returns its index."""


@dataclass(slots=True, kw_only=True)
class NodeContext:
    """What the parts of one node have in common."""

    info: NodeInfo
    server_id: ServerId
    limits: Limits
    tick_ms: int
    raft: Raft
    store: StateMachine
    """Replaced when a snapshot is installed."""
    storage: Storage
    outbox: Outbox
    replies: ReplySender
    events: EventBridge
    scheduler: Scheduler
    budget: Budget
    """Limits the time in which a turn applies entries and answers reads."""
    now_ms: int = 0
    """The time of a monotonic clock when the present turn began."""
    started_ms: int = 0
    client_count: int = 0
    counters: Counters = field(default_factory=Counters)
    trusted_keys: str | None = None
    """The digest of the trusted credentials; None without credentials."""
    longest_turn_ms: float = 0.0
    dropped: Counter[str] = field(default_factory=Counter)
    """How many frames of peers were ignored, by reason."""
    faults: LinkFaults | None = None
    """Faults injected into the links to the peers; None: ``chaos.enabled`` is not set."""
    slow_clients: AbstractSet[bytes] = frozenset()
    """The routing ids of clients that have many replies left to read. Their reads wait."""
    _header_leader: ServerId | None = None

    def refresh_header(self) -> None:
        """Update term, leader and revision in the header of the replies."""
        state, header = self.raft.state, self.replies.header
        if header.store_rev >= self.store.store_rev and self.is_header_current:
            return
        leader = header.leader
        if self._header_leader != state.leader_id:
            self._header_leader = state.leader_id
            member = state.configuration.member(state.leader_id) if state.leader_id else None
            leader = Leader(member.node_id, member.client_endpoint) if member else None
        # The revision never falls: while a snapshot is installed, replies show the one before.
        revision = max(header.store_rev, self.store.store_rev)
        self.replies.header = ReplyHeader(
            header.node, state.current_term, leader, revision, header.cluster_id
        )

    def replace_store(self, store: StateMachine) -> None:
        """Continue with another state. The counters and the revision in replies stay."""
        self.refresh_header()
        store.stats = self.store.stats
        self.store = store

    def publish(self, kind: str, **fields: Any) -> None:
        """Publish and log an event of this node, with the current term."""
        self.events.publish(kind, self.raft.current_term, **fields)

    @property
    def has_room(self) -> bool:
        """Whether commands may be appended to the log now."""
        return self.storage.has_room and self.raft.state.room_bytes > 0

    @property
    def leader_contact_ms(self) -> int:
        """How long ago this node heard from a leader; 0 on the leader."""
        state = self.raft.state
        return 0 if state.role is Role.LEADER else state.leader_ticks * self.tick_ms

    @property
    def is_header_current(self) -> bool:
        """Whether the header of the replies has the present term and leader."""
        state = self.raft.state
        is_of_term = self.replies.header.term == state.current_term
        return is_of_term and self._header_leader == state.leader_id
