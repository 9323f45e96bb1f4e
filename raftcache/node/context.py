"""The state that the parts of a node share.

``Server`` extends it, and creates each part with it and with the other parts that this one needs.
A part sees only what is declared here, so none depends on the server.
"""

from collections import Counter
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import InitVar, dataclass, field
from typing import Any

from raftcache.metrics import Counters
from raftcache.protocol.replies import ReplyHeader
from raftcache.raft.configuration import has_quorum, server_id_of
from raftcache.raft.core import Raft
from raftcache.raft.types import Role, ServerId
from raftcache.settings import Limits
from raftcache.status import Leader, SkippedGap
from raftcache.store.machine import StateMachine
from raftcache.transport.fault_injection import LinkFaults

from .interfaces import NodeInfo, Storage
from .jobs.cache_databases import JobSearch
from .jobs.waiting_workers import WaitingWorkers
from .messages.outbox import Outbox
from .messages.replies import ReplySender
from .monitoring.events import EventBridge
from .monitoring.gateway_reports import GatewayReports
from .monitoring.histograms import NodeMetrics
from .scheduler import Scheduler
from .turn_budget import Budget


@dataclass(slots=True, kw_only=True, eq=False)
class BaseNode:
    """What a node has even while it waits to join a cluster."""

    info: NodeInfo
    limits: Limits
    """Limits for requests and for the cache."""
    tick_ms: int
    events: EventBridge
    server_id: ServerId = field(init=False)
    scheduler: Scheduler = field(init=False)
    outbox: Outbox = field(init=False)
    now_ms: int = 0
    """The time of a monotonic clock when the present turn began."""
    started_ms: int = 0
    client_count: int = 0
    has_too_many_clients: bool = False
    counters: Counters = field(default_factory=Counters)
    trusted_keys: str | None = None
    """The digest of the trusted credentials; None without credentials."""
    longest_turn_ms: float = 0.0
    dropped: Counter[str] = field(default_factory=Counter)
    """How many frames of peers were ignored, by reason."""
    slow_clients: AbstractSet[bytes] = frozenset()
    """The routing ids of clients that have many replies left to read. Their reads wait."""
    disk_fault: Callable[[], dict[str, Any]] = dict
    """Returns the injected fault of the disk. It is only reported: no decision may depend on it."""
    is_measuring_disk: Callable[[], bool] = bool
    """Returns whether the node has yet to notice the last change of that fault."""

    def __post_init__(self) -> None:
        """Create what follows from the arguments."""
        self.server_id = server_id_of(self.info.node_id, self.info.incarnation)
        self.scheduler = Scheduler(self.tick_ms)
        self.outbox = Outbox(self.info.cluster_id, self.server_id, lambda: self.now_ms)

    def start(self, now_ms: int) -> None:
        """Record when the node started, in milliseconds of a monotonic clock."""
        self.now_ms = self.started_ms = now_ms
        self.scheduler.start(now_ms)

    def publish(self, kind: str, **fields: Any) -> None:
        """Publish and log an event of this node, which has no term yet."""
        self.events.publish(kind, 0, **fields)


@dataclass(slots=True, kw_only=True, eq=False)
class NodeContext(BaseNode):
    """What the parts of one node have in common."""

    raft: Raft
    store: StateMachine
    """Replaced when a snapshot is installed."""
    storage: Storage
    budget: Budget
    """Limits the time in which a turn applies entries and answers reads."""
    wall_clock: Callable[[], float] | None
    """Returns the seconds since 1970, for the ages of snapshots and jobs; None in a simulation."""
    faults: LinkFaults | None
    """Faults injected into the links to the peers; None: ``chaos.enabled`` is not set."""
    metrics: InitVar[NodeMetrics]
    on_refused: InitVar[Callable[[bytes], None]]
    """Is called with the frame of each request that is refused."""
    replies: ReplySender = field(init=False)
    waiting_workers: WaitingWorkers = field(default_factory=WaitingWorkers)
    job_search: JobSearch = field(default_factory=JobSearch)
    gateway_reports: GatewayReports = field(default_factory=GatewayReports)
    skipped_gap: SkippedGap | None = None
    restores_with_peers: bool = False
    """Whether this node is set to restore a cluster of several nodes, which may not vote yet."""
    lost_files: list[str] = field(default_factory=list)
    """The files whose loss has begun the present repair (``snapshots.log_repair``)."""
    is_cluster_deleted: bool = False
    """Whether the folder of its local cluster is gone, so that a stop replaces no lost files."""
    _header_leader: ServerId | None = field(default=None, init=False)
    """The leader for which the header was made; empty if it must be looked up again."""

    def __post_init__(self, metrics: NodeMetrics, on_refused: Callable[[bytes], None]) -> None:
        """Create what follows from the arguments."""
        BaseNode.__post_init__(self)  # `super()` fails in a dataclass with slots.
        header = ReplyHeader(
            self.info.node_id, self.raft.current_term, None, 0, self.info.cluster_id
        )
        self.replies = ReplySender(header, self.outbox, metrics, on_refused)

    def refresh_header(self) -> None:
        """Update term, leader and revision in the header of the replies."""
        state = self.raft.state
        header = self.replies.header
        if header.store_rev >= self.store.store_rev and self.is_header_current:
            return
        leader = header.leader
        if self._header_leader != state.leader_id:
            self._header_leader = state.leader_id
            leader = self._look_up_leader(state.leader_id) if state.leader_id else None
        # The revision never falls: while a snapshot is installed, replies show the one before.
        revision = max(header.store_rev, self.store.store_rev)
        self.replies.header = ReplyHeader(
            header.node, state.current_term, leader, revision, header.cluster_id
        )

    def invalidate_header(self) -> None:
        """Look up the leader again: a new configuration may name it, or give it a new endpoint."""
        self._header_leader = ""

    def _look_up_leader(self, leader_id: ServerId) -> Leader | None:
        # A leader that removes itself leads until that change is committed (§6).
        for _, configuration in reversed(self.raft.state.configurations):
            if member := configuration.member(leader_id):
                return Leader(member.node_id, member.client_endpoint)
        return None

    def replace_store(self, store: StateMachine) -> None:
        """Continue with another state. The counters and the revision in replies stay."""
        self.refresh_header()
        store.stats = self.store.stats
        self.store = store

    def publish(self, kind: str, **fields: Any) -> None:
        """Publish and log an event of this node, with the current term."""
        self.events.publish(kind, self.raft.current_term, **fields)

    def hears_majority(self, ticks: int) -> bool:
        """Return whether a majority has answered this leader within this many ticks."""
        state = self.raft.state
        return has_quorum(
            state.configuration,
            lambda voter: (
                voter == state.server_id
                or (voter in state.progress and state.progress[voter].ticks_since_contact < ticks)
            ),
        )

    @property
    def has_lost_files(self) -> bool:
        """Whether a start would not find what the node writes, so that it acknowledges nothing."""
        return self.storage.is_detached or bool(self.lost_files)

    @property
    def has_room(self) -> bool:
        """Whether commands may be appended to the log now."""
        return self.storage.has_room and self.raft.state.room_bytes > 0 and not self.lost_files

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
