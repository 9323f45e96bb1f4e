"""Finds out which members this node hears, so that ``status`` can tell a real cut from an election.

Raft gives no such evidence: followers send nothing to each other, and a node without a leader can't
tell lost votes from slow votes. So each node regularly sends an empty frame to every other member.
No decision of Raft depends on such a frame.

Silence is a fault of the network only if the other node has been sending. Therefore a node reports
nothing until it has been sending for as long as the silence must last, and observers count a silent
link only if both of its nodes report on it (:func:`raftcache.monitoring.health.links.real_cuts`).
"""

from raftcache.node.context import NodeContext
from raftcache.raft.types import ServerId

SEND_MS = 2_000
"""How often a node sends an empty frame to each other member."""
SILENCE_MS = 10_000
"""A member is unheard after this silence, or after the longest election timeout if that is longer.

It allows for a new connection over a link of 300 ms each way.
"""


class Contacts:
    """When this node has last heard each other member."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        timeout_ms = node.raft.state.options.election_ticks_max * node.tick_ms
        self._silence_ms = max(SILENCE_MS, timeout_ms)
        self._heard_ms: dict[ServerId, int] = {}
        self._report_from_ms: dict[ServerId, int] = {}
        """From when on this node has been sending long enough to report on each member."""
        self._rules: object = None
        self._checked_ms = self._send_ms = 0

    def on_tick(self) -> None:
        """Send the empty frames if they are due."""
        self._check_circumstances()
        node = self._node
        if node.now_ms >= self._send_ms and not node.raft.state.is_retired:
            self._send_ms = node.now_ms + SEND_MS
            for member in self._heard_ms:
                node.outbox.frame(member)

    def on_heard(self, source: ServerId) -> None:
        """Record that any frame of a peer has arrived."""
        now_ms = self._node.now_ms
        if (heard_ms := self._heard_ms.get(source)) is None:
            return
        self._heard_ms[source] = now_ms
        if now_ms - heard_ms >= self._silence_ms:
            # The network has changed. Give the other links the time to connect again, too.
            for member, from_ms in self._report_from_ms.items():
                self._report_from_ms[member] = max(from_ms, now_ms + self._silence_ms // 2)

    def report(self) -> dict[ServerId, bool]:
        """Return for each other member whether it is heard, unless that is still uncertain."""
        self._check_circumstances()
        now_ms = self._node.now_ms
        return {
            member: now_ms - self._heard_ms[member] < self._silence_ms
            for member, from_ms in self._report_from_ms.items()
            if now_ms >= from_ms and not self._node.raft.state.is_retired
        }

    def _check_circumstances(self) -> None:
        """Follow the members. Begin again after a pause, or a change of the injected faults."""
        node = self._node
        now_ms, peers = node.now_ms, set(node.raft.state.peers())
        rules = node.faults and node.faults.rules
        was_paused = now_ms - self._checked_ms > self._silence_ms // 2
        self._checked_ms = now_ms
        if was_paused or rules != self._rules:
            self._rules, self._heard_ms, self._report_from_ms = rules, {}, {}
        for member in sorted(self._heard_ms.keys() ^ peers):
            if member in peers:
                self._heard_ms[member] = now_ms
                self._report_from_ms[member] = now_ms + self._silence_ms
            else:
                del self._heard_ms[member], self._report_from_ms[member]
