"""Checks messages of other nodes before Raft processes them.

Raft's core asserts conditions that follow from its own rules. Bytes from the network need not obey
them and must not be able to end a node, so messages that no server ever sends are rejected here.
"""

import msgspec

from raftcache.protocol.peer import SnapshotChunk
from raftcache.raft.configuration import decode_configuration
from raftcache.raft.messages import AppendEntries, Message, ReadIndex, ReadIndexResponse
from raftcache.raft.types import EntryKind

TERM_MAX = 2**62
"""No cluster reaches this term. Beyond 64 bits it could be neither stored nor sent."""
NUMBER_MAX = 2**63
"""Limit of the numbers in read index requests (``raft/read_index.py``)."""


def is_plausible_snapshot(chunk: SnapshotChunk) -> bool:
    """Return whether a leader could have sent this chunk of a snapshot."""
    head = chunk.head
    return (
        0 <= head.term <= TERM_MAX
        and 0 < head.last_included_index <= TERM_MAX
        and 0 < head.last_included_term <= head.term
        and 0 <= chunk.offset <= chunk.size_bytes
        and len(chunk.data) <= chunk.size_bytes - chunk.offset
    )


def is_plausible(message: Message) -> bool:
    """Return whether a server could have sent this message in any state."""
    if not 0 <= message.term <= TERM_MAX:
        return False
    if type(message) is ReadIndex or type(message) is ReadIndexResponse:
        return 0 < message.number < NUMBER_MAX
    if type(message) is AppendEntries:
        index, term = message.prev_log_index, message.prev_log_term
        if index < 0 or term < 0:
            return False
        for entry in message.entries:
            index += 1
            if entry.index != index or not term <= entry.term <= message.term:
                return False
            term = entry.term
            if entry.kind is EntryKind.CONFIGURATION and not _is_configuration(entry.data):
                return False
    return True


def _is_configuration(data: bytes) -> bool:
    try:
        return bool(decode_configuration(data).voters)
    except msgspec.DecodeError:
        return False
