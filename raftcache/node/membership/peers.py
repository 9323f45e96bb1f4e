"""Knows the peers of this node and their endpoints, and talks to nodes that are no members yet.

Peers and endpoints come from the configuration in the log. A node whose log is far behind may know
none of the present members. It asks, and uses the reply until its log has caught up. A node that
was removed can't learn that from its log, because no leader sends it entries. A node that has heard
no leader for a while therefore asks whether it is still a member, and stays silent if it is not.

Every frame of a peer contains the endpoint where it listens. The endpoint is used only if the
sender may take part but is in no configuration that is known here. A lagging node must be able to
reply to such candidates and leaders, or the two might never form a majority (thesis §4.1).

A node on a host of its own may start again at another address (:meth:`PeerRegistry.announce`). Then
what it says about itself takes precedence, and it asks until the leader has written the address to
the log. If the process at the old address is still heard, one of the two uses a copy of the data.
It gets no answers but that, and ends.
"""

from collections import Counter
from collections.abc import Iterable
from operator import itemgetter
from typing import NamedTuple

from raftcache.alarms import data_is_gone, removed
from raftcache.common.text.names import in_order
from raftcache.errors import MalformedFrames, WrongDirectory
from raftcache.node.context import NodeContext
from raftcache.node.messages.outbox import Outgoing
from raftcache.node.requests.watches import Watches
from raftcache.node.scheduler import Task
from raftcache.protocol.join import (
    DiscoveryAnswer,
    DiscoveryRequest,
    JoinAnswer,
    JoinFrame,
    JoinRequest,
    decode_join_frame,
    encode_join_frame,
    is_endpoint,
)
from raftcache.raft.configuration import Configuration, Member, server_id_of
from raftcache.raft.types import Index, Role, ServerId

from .moved_peers import MovedPeers

FIRST_INCARNATION = 1
"""The incarnation of the members with which a cluster begins."""
CALLERS_MAX = 16
"""How many nodes that are not in a known configuration are answered at a time."""
CALLER_MS = 5_000
"""How long the connection to such a node is kept after its last message."""
ASK_MS = 500
"""How often a node without a leader asks whether it is still a member."""
SILENCES_BEFORE_ASKING = 3
"""After how many election timeouts without a leader a node asks whether it is a member."""


class Announcement(NamedTuple):
    """Where a node can be reached, and the addresses where others may be."""

    peer_endpoint: str
    client_endpoint: str
    contacts: tuple[str, ...] = ()


class PeerRegistry:
    """The peers of one node, and other nodes that talk to it.

    Args:
        node: what the parts of the node share.
        received: the configuration that this node received when it joined, and its index.
        watches: closed when the node learns that it was removed.
    """

    def __init__(
        self, node: NodeContext, received: tuple[Index, Configuration], watches: Watches
    ) -> None:
        self._node = node
        self._watches = watches
        self._received = received
        self._unknown_peers: dict[ServerId, tuple[str, int]] = {}
        self._outgoing: list[Outgoing] = []
        self._asked_ms = 0
        self._seen: object = None
        self._peers: dict[ServerId, str] = {}
        """The endpoint of each peer according to the log."""
        self.non_members: set[ServerId] = set()
        """The removed and the unknown nodes among the last :meth:`endpoints`."""
        self._announced: Announcement | None = None
        self._moved: dict[ServerId, str] = {}
        """The endpoints of peers that say something else than the log."""
        self._silence_ticks = SILENCES_BEFORE_ASKING * node.raft.state.options.election_ticks_max
        self._movements = MovedPeers(self._silence_ticks * node.tick_ms)
        self._is_lost = False
        """Whether this node looks for a leader."""
        self._without_state: dict[str, int] = {}
        own = self.member(node.server_id)
        node.outbox.reply_to = own.peer_endpoint if own is not None else ""
        self.removed_message = ""
        """Why this node is no longer a member; empty while it is a member."""

    def announce(self, announcement: Announcement) -> None:
        """Say where this node is, which may differ from what the log says."""
        self._announced = announcement
        self._node.outbox.reply_to = announcement.peer_endpoint

    @property
    def is_standalone(self) -> bool:
        """Whether no orchestrator manages the cluster, so that nodes announce where they are."""
        return self._announced is not None

    @property
    def is_removed(self) -> bool:
        """Whether this node has learned that it was removed."""
        return bool(self.removed_message)

    @property
    def committed(self) -> tuple[Index, Configuration]:
        """The newest configuration that is committed, as far as this node knows."""
        state = self._node.raft.state
        known = [item for item in state.configurations if item[0] <= state.commit_index]
        return max(
            [known[-1] if known else state.configurations[0], self._received], key=itemgetter(0)
        )

    def endpoints(self) -> dict[ServerId, str] | None:
        """Return the endpoint of each peer if any has changed since the last call, else None."""
        state = self._node.raft.state
        callers = [(caller, endpoint) for caller, (endpoint, _) in self._unknown_peers.items()]
        contacts = self._contacts()
        seen = (state.configurations[-1], self._received[0], callers, {**self._moved}, contacts)
        if seen == self._seen:
            return None
        self._seen = seen
        known: dict[ServerId, str] = {}
        if self._received[0] > state.configurations[-1][0]:
            known.update(_endpoints(self._received[1]))
        # Include both configurations of a change that may still be undone.
        for _, configuration in state.configurations[-2:]:
            known.update(_endpoints(configuration))
        known.pop(self._node.server_id, None)
        self._peers = dict(sorted(known.items()))
        self._moved = {
            peer: endpoint
            for peer, endpoint in self._moved.items()
            if known.get(peer, endpoint) != endpoint
        }
        members = _endpoints(max(state.configurations[-1], self._received, key=itemgetter(0))[1])
        self.non_members = {*known, *dict(callers)}.difference(members)
        others = {contact: contact for contact in contacts}
        # The configuration takes precedence over what a former member says about itself.
        return dict(sorted({**others, **dict(callers), **known, **self._moved}.items()))

    def is_former(self, server_id: ServerId) -> bool:
        """Return whether a server was a member before the last change."""
        return server_id in self._peers

    def member(self, server_id: ServerId) -> Member | None:
        """Return a member of the log's configuration, or of the one received when joining."""
        found = self._node.raft.state.configuration.member(server_id)
        return found or self._received[1].member(server_id)

    def is_second_process(self, source: ServerId, endpoint: str) -> bool:
        """Return whether a message comes from a second process that claims to be this peer."""
        logged = self._peers.get(source)
        if self._announced is None or logged is None or not endpoint:
            return False
        now_ms = self._node.now_ms
        if endpoint == logged:
            self._movements.hear(source, now_ms)
            return False
        state = self._node.raft.state
        if state.role is not Role.LEADER and state.leader_id not in {None, source}:
            # Only the leader hears all working peers. It writes their new addresses to the log.
            self._movements.forget(source)
            return True
        return not self._movements.has_moved(source, endpoint, now_ms)

    def on_frame(self, data: bytes) -> JoinRequest | None:
        """Process a request to join, a question about membership, or the reply to one.

        Return the request if it may need a change of the configuration: it comes from a node
        without state (incarnation 0), or from a member that may have moved.
        """
        node = self._node
        frame = read_join_frame(data, node.info.cluster_id, node.dropped)
        if isinstance(frame, JoinAnswer):
            self._on_answer(frame)
        elif isinstance(frame, DiscoveryRequest):
            return self._on_discovery(frame)
        elif isinstance(frame, JoinRequest) and frame.incarnation:
            return frame if self._on_question(frame) else None
        elif isinstance(frame, JoinRequest):
            self._without_state[frame.node_id] = node.now_ms
            return frame
        return None

    def on_heard(self, source: ServerId, endpoint: str) -> None:
        """Remember the endpoint of a peer that is in no known configuration.

        The caller has checked that it may take part, so it was not removed.
        """
        node = self._node
        if not endpoint or source == node.server_id:
            return
        if source in self._peers:
            self._note_endpoint(source, endpoint)
            return
        # Keep it until the peer asks again: messages sent before the connection was established
        # are lost.
        stay_ms = max(CALLER_MS, self._silence_ticks * node.tick_ms)
        if not is_endpoint(endpoint):
            node.dropped["malformed"] += 1
        elif self._remember(source, endpoint, stay_ms):
            node.scheduler.wake(Task.PEERS)

    def is_initial_member(self, request: JoinRequest) -> bool:
        """Return whether a process is to start as a member of the first configuration.

        That one needs no leader to be committed: the cluster begins with it.
        """
        index, configuration = self.committed
        member = configuration.member(server_id_of(request.node_id, FIRST_INCARNATION))
        has_claim = member is not None and bool(member.claim) and member.claim == request.claim
        return index == 0 and has_claim

    def answer(self, request: JoinRequest, verdict: str, message: str) -> None:
        """Reply to a node that asks to join, at the endpoint that it has given."""
        node = self._node
        caller = server_id_of(request.node_id, 0)
        if not self._remember(caller, request.peer_endpoint):
            return
        index, configuration = self.committed
        incarnation = request.incarnation
        if verdict == "granted":
            incarnation = next(
                member.incarnation
                for member in configuration.members
                if (member.node_id, member.claim) == (request.node_id, request.claim)
            )
        answer = JoinAnswer(
            request.cluster_id,
            node.server_id,
            request.node_id,
            request.claim,
            incarnation,
            verdict,
            message,
            configuration,
            index,
        )
        self._outgoing.append(Outgoing(caller, encode_join_frame(answer)))
        node.scheduler.wake(Task.PEERS)

    def take(self) -> list[Outgoing]:
        """Return the frames to send in this turn."""
        outgoing, self._outgoing = self._outgoing, []
        return outgoing

    def on_tick(self) -> None:
        """Forget silent nodes, and find out whether this node is still a member."""
        node = self._node
        node.scheduler.wake(Task.PEERS)
        now_ms = node.now_ms
        for caller, (_, until_ms) in list(self._unknown_peers.items()):
            if until_ms <= now_ms:
                del self._unknown_peers[caller]
        self._without_state = recent_callers(self._without_state, now_ms)
        state = node.raft.state
        index, configuration = self.committed
        if self.is_removed or state.role is Role.LEADER:
            return  # A leader that was removed waits for its successor.
        if _has_lost(configuration, node.server_id):
            self._on_removed(f"removed by the configuration at entry {index}")
            return
        # A leader that joined while this node was away is heard, but its endpoint is unknown.
        is_unknown = state.leader_id is not None and self.member(state.leader_id) is None
        self._is_lost = is_unknown or state.leader_ticks >= self._silence_ticks
        if (self._is_lost or self._has_moved()) and now_ms >= self._asked_ms + ASK_MS:
            self._asked_ms = now_ms
            self._ask()

    def alarms(self) -> list[str]:
        """Return the alarms for ``status``.

        This node was removed, or too many have lost their state.
        """
        state = self._node.raft.state
        if self.is_removed:
            return [removed(self.removed_message)]
        if state.leader_id is not None:
            return []
        lost = lost_voters(state.configuration, self._without_state)
        voters = len(state.configuration.voters)
        return [data_is_gone(lost, voters)] if lost else []

    def _ask(self) -> None:
        node = self._node
        own = self.member(node.server_id)
        if own is None:
            return
        where = self._announced or own
        question = JoinRequest(
            node.info.cluster_id,
            node.info.node_id,
            node.info.incarnation,
            own.claim,
            where.peer_endpoint,
            where.client_endpoint,
        )
        frame = encode_join_frame(question)
        self._outgoing += [Outgoing(peer, frame) for peer in (*self._peers, *self._contacts())]

    def _contacts(self) -> tuple[str, ...]:
        """Return the addresses where peers may be that have moved while this node was away."""
        if self._announced is None or not self._is_lost:
            return ()
        known = {*self._peers.values(), self._announced.peer_endpoint}
        return tuple(contact for contact in self._announced.contacts if contact not in known)

    def _has_moved(self) -> bool:
        """Return whether the log has another address of this node."""
        own = self.member(self._node.server_id)
        return (
            self._announced is not None
            and own is not None
            and (own.peer_endpoint, own.client_endpoint) != self._announced[:2]
        )

    def _note_endpoint(self, source: ServerId, endpoint: str) -> None:
        if self._announced is None or endpoint == self._peers[source]:
            return
        if self._moved.get(source) != endpoint and is_endpoint(endpoint):
            self._moved[source] = endpoint
            self._node.scheduler.wake(Task.PEERS)

    def _remember(self, caller: ServerId, endpoint: str, stay_ms: int = CALLER_MS) -> bool:
        """Keep the endpoint of a node for the reply; return False if there are too many."""
        node = self._node
        if caller not in self._unknown_peers and len(self._unknown_peers) >= CALLERS_MAX:
            node.dropped["stranger"] += 1
            return False
        self._unknown_peers[caller] = (endpoint, node.now_ms + stay_ms)
        return True

    def _on_discovery(self, request: DiscoveryRequest) -> JoinRequest | None:
        """Return a request to join for a node of this cluster; tell others whom they have found."""
        info = self._node.info
        if request.cluster == info.cluster:
            return JoinRequest(
                info.cluster_id,
                request.node_id,
                0,
                request.claim,
                request.peer_endpoint,
                request.client_endpoint,
            )
        own = self.member(self._node.server_id)
        caller = server_id_of(request.node_id, 0)
        if own is not None and self._remember(caller, request.peer_endpoint):
            answer = DiscoveryAnswer(
                request.address,
                request.claim,
                info.cluster,
                info.node_id,
                own.claim,
                own.peer_endpoint,
                own.client_endpoint,
            )
            self._outgoing.append(Outgoing(caller, encode_join_frame(answer)))
        return None

    def _on_question(self, request: JoinRequest) -> bool:
        """Tell a node without a leader whether it is a member; return whether it may have moved.

        Committed configurations assign incarnations in rising order and never twice. An incarnation
        that is not above the highest one and belongs to no member was therefore removed for good.
        """
        _, configuration = self.committed
        source = server_id_of(request.node_id, request.incarnation)
        if _has_lost(configuration, source):
            self.answer(request, "removed", f"according to {self._node.info.node_id}")
            return False
        if self.is_second_process(source, request.peer_endpoint):
            if self._movements.are_two(source):
                self.answer(request, "copy", f"{source} at {self._peers[source]}")
            return False
        self.answer(request, "member", "")
        if self._announced is None or source not in self._peers:
            return False
        self._note_endpoint(source, request.peer_endpoint)
        return True

    def _on_answer(self, answer: JoinAnswer) -> None:
        info = self._node.info
        if (answer.node_id, answer.incarnation) != (info.node_id, info.incarnation):
            self._node.dropped["other_target"] += 1
            return
        received = answer.configuration
        if received is not None and received.voters and answer.index > self._received[0]:
            self._received = (answer.index, received)
        if answer.verdict == "removed" and not self.is_removed:
            self._on_removed(answer.message)
        elif answer.verdict == "copy":
            raise WrongDirectory(
                f"{answer.message.replace('tcp://', '')} runs with the same data: this directory "
                f"is outdated or a copy. To add a node, use an empty directory and another name"
            )

    def _on_removed(self, how: str) -> None:
        node = self._node
        self.removed_message = (
            f"{node.server_id} is no longer a member of the cluster ({how}): stop it; a node of "
            f"this name may be added again, with an empty directory"
        )
        node.raft.retire()
        self._watches.close(self.removed_message)
        node.publish("member_removed", id=node.info.node_id, reason=self.removed_message)


def read_join_frame(data: bytes, cluster_id: str | None, dropped: Counter[str]) -> JoinFrame | None:
    """Decode a join message of this cluster (None: of any).

    Count others in ``dropped``, and return None.
    """
    try:
        frame = decode_join_frame(data)
    except MalformedFrames:
        dropped["malformed"] += 1
        return None
    if isinstance(frame, JoinRequest | JoinAnswer) and cluster_id not in (None, frame.cluster_id):
        dropped["other_cluster"] += 1
        return None
    return frame


def recent_callers(heard: dict[str, int], now_ms: int) -> dict[str, int]:
    """Return the given nodes that were heard within :data:`CALLER_MS`, with their times."""
    return {caller: ms for caller, ms in heard.items() if now_ms < ms + CALLER_MS}


def lost_voters(configuration: Configuration, without_state: Iterable[str]) -> list[str]:
    """Return the voters that have lost their state, if too many have for the cluster to continue.

    While the others are a majority they can admit these nodes again, and the result is empty.
    """
    voters = {
        member.node_id
        for member in configuration.members
        if configuration.is_voter(member.server_id)
    }
    lost = in_order(voters & set(without_state))
    return lost if len(voters) - len(lost) <= len(voters) // 2 else []


def _has_lost(configuration: Configuration, server_id: ServerId) -> bool:
    """Return whether this incarnation was a member before and is none now."""
    if configuration.member(server_id) is not None:
        return False
    incarnation = int(server_id.rpartition("#")[2])
    return incarnation <= configuration.highest_incarnation()


def _endpoints(configuration: Configuration) -> dict[ServerId, str]:
    return {member.server_id: member.peer_endpoint for member in configuration.members}
