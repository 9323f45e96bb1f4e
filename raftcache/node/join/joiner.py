"""A node without state that asks to join a cluster.

It takes no part in Raft. It asks its peers again and again, until the leader has written its
membership to the log. Meanwhile it answers data requests with ``no_leader``, and ``status`` with
the reason why it waits. It never creates a cluster.
"""

from random import Random

from raftcache.alarms import data_is_gone, sentence_of
from raftcache.common.text.names import in_order, name_of
from raftcache.node.membership.peers import (
    CALLERS_MAX,
    lost_voters,
    read_join_frame,
    recent_callers,
)
from raftcache.node.messages.outbox import Outgoing
from raftcache.protocol.join import JoinAnswer, JoinRequest, encode_join_frame, is_join_frame
from raftcache.raft.configuration import server_id_of
from raftcache.raft.types import ServerId

from .without_state import NodeWithoutState

ASK_MS = 100
"""How often each peer is asked."""
CLAIM_BITS = 128
MEMBERS_GONE_MS = 10_000
"""After how long without an answer of a member its cluster is gone."""
HEARD_MAX = 64
"""How many peers are remembered. A cluster has a few."""


def draw_claim(random: Random) -> str:
    """Return a claim: a text that no other process uses."""
    return f"{random.getrandbits(CLAIM_BITS):032x}"


class Joiner(NodeWithoutState):
    """A node that asks to join. The loop drives it like a server."""

    def __post_init__(self) -> None:
        """Prepare the request."""
        super().__post_init__()
        target = self.target
        self.granted: JoinAnswer | None = None
        """The reply that makes this node a member; None until then."""
        self._request = JoinRequest(
            self.info.cluster_id,
            self.info.node_id,
            0,
            target.claim,
            target.peer_endpoint,
            target.client_endpoint,
        )
        self._peers = target.others
        self._known = target.known
        self._member_ms = 0
        """When a member answered last."""
        self._without_state: dict[str, int] = {}
        """Other nodes without state, and when each was heard."""
        self._unknown_peers: dict[ServerId, str] = {}

    @property
    def is_finished(self) -> bool:
        """Whether this node is a member, or has to look for another cluster."""
        heard_ms = max(self.started_ms, self._member_ms)
        are_members_gone = self.target.may_leave and self.now_ms >= heard_ms + MEMBERS_GONE_MS
        return self.granted is not None or are_members_gone

    def peer_endpoints(self) -> dict[ServerId, str]:
        """Return the endpoints of the nodes that are asked, and of the nodes that ask."""
        return {peer: peer for peer in self._peers} | self._unknown_peers

    def on_tick(self) -> None:
        """Ask all peers, at intervals."""
        self._without_state = recent_callers(self._without_state, self.now_ms)
        self._detect_data_loss()
        if self.now_ms < self._asked_ms + ASK_MS:
            return
        self._asked_ms = self.now_ms
        frame = encode_join_frame(self._request)
        self._outgoing += [Outgoing(peer, frame) for peer in self._peers]

    def on_peer_frame(self, data: bytes) -> None:
        """Process the reply of a member, or the request of another node without state."""
        if not is_join_frame(data):
            self.dropped["joining"] += 1  # It was sent to an earlier process of this node.
            return
        frame = read_join_frame(data, self.info.cluster_id, self.dropped)
        if isinstance(frame, JoinRequest):
            self._on_request(frame)
        elif isinstance(frame, JoinAnswer):
            self._on_answer(frame)

    def _on_request(self, request: JoinRequest) -> None:
        if request.incarnation:
            return  # That node has its state and asks for a leader, which this node does not know.
        self._without_state[request.node_id] = self.now_ms
        caller = server_id_of(request.node_id, 0)
        if caller not in self._unknown_peers and len(self._unknown_peers) >= CALLERS_MAX:
            return
        self._unknown_peers[caller] = request.peer_endpoint
        answer = JoinAnswer(
            request.cluster_id,
            self.server_id,
            request.node_id,
            request.claim,
            request.incarnation,
            "lost",
        )
        self._outgoing.append(Outgoing(caller, encode_join_frame(answer)))

    def _on_answer(self, answer: JoinAnswer) -> None:
        asked = self._request
        if (answer.node_id, answer.claim) != (asked.node_id, asked.claim):
            self.dropped["other_target"] += 1  # It was sent to an earlier process of this node.
            return
        received = answer.configuration
        if answer.verdict == "lost":
            if len(self._without_state) < HEARD_MAX:
                self._without_state[name_of(answer.source)] = self.now_ms
            return
        self._member_ms = self.now_ms
        if received is not None and (self._known is None or answer.index >= self._known[0]):
            self._known = (answer.index, received)
            own = asked.peer_endpoint
            endpoints = {member.peer_endpoint for member in received.members} - {own}
            self._peers = sorted({*self.target.others, *endpoints})
        if answer.verdict == "granted" and received is not None and answer.incarnation > 0:
            self.granted = answer
            self._alarm_log.update([])
            self.events.publish("joined", 0, incarnation=answer.incarnation)
        elif answer.message:
            self._publish_progress(answer.message)

    def _detect_data_loss(self) -> None:
        """Check whether too many nodes have lost their state for the cluster to continue."""
        without_state = {*self._without_state, self.info.node_id}
        alarm = ""
        count = len(self.target.others) + 1
        if self._known is not None:
            configuration = self._known[1]
            lost = lost_voters(configuration, without_state)
            alarm = data_is_gone(lost, len(configuration.voters)) if lost else ""
        elif 2 * len(without_state) > count:
            alarm = data_is_gone(in_order(without_state), count)
        if alarm and alarm != self._alarm:
            self.events.publish("data_is_gone", 0, reason=sentence_of(alarm))
        self._alarm = alarm
        self._alarm_log.update([alarm] if alarm else [])
