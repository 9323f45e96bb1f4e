"""What all nodes without state have in common: they take no part in Raft.

The loop drives such a node like a server. It answers data requests with ``no_leader``, and
``status`` with the reason why it waits.
"""

from dataclasses import dataclass
from typing import NamedTuple

from raftcache.node.context import BaseNode
from raftcache.node.interfaces import Effects
from raftcache.node.messages.outbox import Outgoing
from raftcache.node.messages.pending import ClientOrigin, Pending
from raftcache.node.messages.replies import ReplySender
from raftcache.node.monitoring.alarm_log import AlarmLog
from raftcache.node.monitoring.histograms import NodeMetrics
from raftcache.node.scheduler import TIMERS, Task
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, ping_fields
from raftcache.protocol.requests import decode_request, request_frame, split_envelope
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Index, ServerId
from raftcache.settings import shared_values
from raftcache.status import Joining, Sizes, Status


class JoinTarget(NamedTuple):
    """Why a node has no state, whom it asks, and what it says about itself."""

    why: str
    peers: list[str]
    peer_endpoint: str
    client_endpoint: str
    claim: str = ""
    """The claim of its process (``joiner.draw_claim``)."""
    known: tuple[Index, Configuration] | None = None
    """The newest configuration of the cluster that is known, and its index in the log."""
    may_leave: bool = False
    """Whether the node looks for another cluster when the members of this cluster are gone."""

    @property
    def others(self) -> list[str]:
        """The endpoints of the peers, without that of the node itself."""
        return [peer for peer in self.peers if peer != self.peer_endpoint]


@dataclass(kw_only=True, eq=False)
class NodeWithoutState(BaseNode):
    """The interface of ``Server`` that the loop uses, for a node that waits with incarnation 0."""

    target: JoinTarget

    may_stop = True
    key_count = 0

    def __post_init__(self) -> None:
        """Begin without any answer."""
        super().__post_init__()
        self.scheduler.actions[Task.TICK] = self.on_tick
        self._message = ""
        self._alarm = ""
        self._alarm_log = AlarmLog(self.info.node_id)
        self._asked_ms = 0
        self._outgoing: list[Outgoing] = []
        self._endpoints: dict[ServerId, str] = {}
        header = ReplyHeader(self.info.node_id, 0, None, 0)
        self._replies = ReplySender(header, self.outbox, NodeMetrics())

    @property
    def is_finished(self) -> bool:
        """Whether this node knows how to go on."""
        raise NotImplementedError

    def peer_endpoints(self) -> dict[ServerId, str]:
        """Return the endpoints that this node talks to."""
        raise NotImplementedError

    def on_peer_frame(self, data: bytes) -> None:
        """Process a message of another node."""
        raise NotImplementedError

    def on_tick(self) -> None:
        """Ask the other nodes, at intervals."""
        raise NotImplementedError

    def start(self, now_ms: int) -> None:
        """Record when the node started."""
        super().start(now_ms)
        self.events.publish("joining", 0, reason=self.target.why)

    def on_ticks_passed(self) -> None:
        """Take the next tick too: this node never sleeps longer."""
        self.scheduler.wake_at_tick(*TIMERS)

    def on_persisted(self) -> None:
        """Do nothing: this node has written nothing."""

    def on_not_sent(self, outgoing: Outgoing) -> None:
        """Do nothing: the request is repeated."""

    def on_long_turn(self, turn_ms: float, cpu_ms: float) -> None:  # noqa: ARG002 - as in ``Server``
        """Record the longest turn."""
        self.longest_turn_ms = max(self.longest_turn_ms, turn_ms)

    def on_progress(self) -> list[Outgoing]:
        """Return no heartbeats: nobody waits for this node."""
        return []

    def on_peer_gone(self, peer: ServerId) -> None:
        """Do nothing: the request is repeated."""

    def begin_stop(self) -> None:
        """Do nothing: this node does not lead."""

    def propose_and_replicate(self) -> Effects | None:
        """Run the timers: this node has no log."""
        self.scheduler.run(Task)
        return None

    def finish_stop(self) -> Effects:
        """Send the last replies."""
        return self.apply_and_reply()

    def on_client_gone(self, socket: int, client: bytes) -> None:
        """Do nothing: no request waits here."""

    def on_client(self, socket: int, frames: list[bytes]) -> None:
        """Reply to a request. Only questions about this node can be answered."""
        envelope, body = split_envelope(frames)
        origin = ClientOrigin(socket, envelope)
        try:
            frame = request_frame(envelope, body)
            request = decode_request(frame, self.limits)
        except Refused as refused:
            self._replies.refused(origin, refused)
            return
        pending = Pending(origin, request, frame, self.now_ms)
        if request.op == "ping":
            self._replies.result(pending, ping_fields(self.info.build, self.info.cluster))
        elif request.op == "status":
            self._replies.result(pending, self._status().fields())
        else:
            self._replies.refuse(pending, "no_leader", self._reason())

    def apply_and_reply(self) -> Effects:
        """Return the frames and replies to send."""
        outgoing, self._outgoing = self._outgoing, []
        endpoints = self.peer_endpoints()
        changed = endpoints != self._endpoints
        self._endpoints = endpoints
        return Effects(self._replies.take(), outgoing, endpoints if changed else None)

    def _publish_progress(self, message: str) -> None:
        if message != self._message:
            self._message = message
            self.events.publish("joining", 0, reason=message)

    def _reason(self) -> str:
        reason = self._alarm or self._message or "no node has answered yet"
        return f"{self.info.node_id} has no state and asks to join: {reason}"

    def _status(self) -> Status:
        return Status(
            cluster=self.info.cluster,
            cluster_id=self.info.cluster_id,
            role="joining",
            joining=Joining(self._reason(), self.target.why),
            commit=0,
            applied=0,
            sizes=Sizes(keys=0, bytes=0, sessions=0, wal_bytes=0, log_entries=0),
            leader_contact_ms=self.now_ms - self.started_ms,
            clients=self.client_count,
            longest_turn_ms=round(self.longest_turn_ms, 1),
            uptime_ms=self.now_ms - self.started_ms,
            pid=self.info.pid,
            build=self.info.build,
            settings=shared_values(self.limits),
            durability=self.info.durability,
            trusted_keys=self.trusted_keys,
            alarms=[self._alarm] if self._alarm else [],
            disk_fault=self.disk_fault(),
            dropped=dict(sorted(self.dropped.items())),
        )
