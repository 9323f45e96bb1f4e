"""Pads the heartbeats of a leader that sends the same entries again and again without a commit.

A link with a wrong MTU loses large packets and carries small ones. Its connection hangs at the
first large frame, and is replaced. Small heartbeats would pass over the second connection and over
each new one, so the followers would keep a leader that can't commit. Padded heartbeats fill a
packet, and are lost like the entries. The followers then elect another leader.

The leader does not have to tell such a link from a thin one, where padded heartbeats still arrive.
"""

from dataclasses import dataclass

from raftcache.raft.messages import AppendEntries, Message
from raftcache.raft.types import Index, Term

PACKET_BYTES = 1_500
"""The MTU of Ethernet. Each retransmission but the first adds this much padding."""
JUMBO_PACKET_BYTES = 9_000
"""The most padding. It is reached late, because it takes much of a thin link."""


@dataclass(slots=True)
class Retransmissions:
    """The entries that the leader of one term has sent to one follower."""

    term: Term = 0
    sent_index: Index = 0
    awaited_index: Index = 0
    """The last entry that was sent before the first of these retransmissions."""
    count: int = 0
    """How often entries were sent again while ``awaited_index`` was not committed."""

    def padding_for(self, messages: list[Message]) -> bytes:
        """Record the messages of a frame, and return its padding."""
        has_heartbeat = False
        for message in messages:
            if type(message) is AppendEntries:
                self._record(message)
                has_heartbeat = has_heartbeat or not message.entries
        if self.count <= 1 or not has_heartbeat:  # One is usual after a lost frame or an election.
            return b""
        return bytes(min((self.count - 1) * PACKET_BYTES, JUMBO_PACKET_BYTES))

    def _record(self, message: AppendEntries) -> None:
        if message.term != self.term:
            self.term, self.sent_index, self.count = message.term, 0, 0
        if not self.count or message.leader_commit >= self.awaited_index:
            self.awaited_index, self.count = self.sent_index, 0
        if message.entries:
            self.count += message.prev_log_index < self.sent_index
            self.sent_index = message.entries[-1].index
