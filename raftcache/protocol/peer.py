"""The frames between nodes: one per peer and step of the event loop.

A frame names its cluster, its sender and its target, including their incarnations. So a node can
drop frames for an outdated address, from a node that lost its state, or from another cluster. A
frame contains Raft messages, forwarded requests and their replies.
"""

import msgspec

from raftcache.errors import MalformedFrames
from raftcache.raft.messages import InstallSnapshot, Message
from raftcache.raft.types import Index, ServerId, Term


class ForwardedRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A client's request that a follower forwards to the leader, only once.

    ``number`` identifies the reply and is never reused. ``term`` is the term of the leader that the
    request is for. ``timeout_ms`` is the rest of the client's timeout. ``frame`` is the unchanged
    request.
    """

    number: int
    term: Term
    timeout_ms: int
    frame: bytes


class Answer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The leader's reply to a forwarded request; ``frame`` is sent to the client unchanged."""

    number: int
    frame: bytes


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A part of a leader's snapshot file (Figure 13).

    ``size_bytes`` and ``check`` identify the file, because nodes write different files for the same
    index.
    """

    head: InstallSnapshot
    size_bytes: int
    check: int
    offset: int
    data: bytes


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How much of a snapshot has arrived: the sender continues at ``offset``.

    ``damaged``: the complete snapshot is corrupt, and the sender must check its own file.
    """

    last_included_index: Index
    check: int
    offset: int
    damaged: bool = False


class StateDigest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The digest of the sender's state after the entry at ``index``."""

    index: Index
    digest: int


class KeysRead(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Keys that were read at the sender: all with a sliding TTL, and a sample of the others."""

    keys: list[bytes]


class RefusedWrite(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last write that lacked memory at a limit. Its alarm ends at a cluster time."""

    limit: str
    growth: int
    until_ms: int


class ClockQuery(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A leader's request for a :class:`ClockReport`. Its fields identify the measurement."""

    term: Term
    since_boot_ms: int


class ClockReport(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The real time of the cluster by the sender's clocks, and the stopped time that it includes.

    ``real_ms`` is None if the sender does not know it. ``heard_ms`` is the last cluster time that
    its process has heard from a leader, or None if it has heard no time.
    """

    query: ClockQuery
    real_ms: int | None
    stopped_ms: int
    heard_ms: int | None


class PeerFrame(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Everything that one node sends to another after one step.

    ``source`` and ``target`` are server ids such as ``n1#1``: node and incarnation. ``version`` is
    the newest command version that the sender can read. ``time_ms`` is the cluster time, sent only
    by a leader (others: 0). ``reply_to`` is the sender's peer endpoint, which a lagging receiver
    may not have in its log yet. ``clock_id`` identifies the clock by which the sender honours read
    leases (0: none). ``refusals`` count only if the sender is the leader. So does ``stopped_ms``,
    the total time for which the cluster time has stood still (None: not known yet).
    ``padding`` only makes the frame larger.
    """

    cluster_id: str
    source: ServerId
    target: ServerId
    messages: list[Message]
    forwarded: list[ForwardedRequest] = []
    answers: list[Answer] = []
    chunks: list[SnapshotChunk] = []
    acks: list[SnapshotAck] = []
    version: int = 1
    time_ms: int = 0
    digests: list[StateDigest] = []
    reply_to: str = ""
    keys_read: list[KeysRead] = []
    clock_id: int = 0
    refusals: tuple[RefusedWrite, ...] = ()
    stopped_ms: int | None = None
    clock_queries: list[ClockQuery] = []
    clock_reports: list[ClockReport] = []
    padding: bytes = b""


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(PeerFrame)


def encode_peer_frame(frame: PeerFrame) -> bytes:
    """Encode a frame for a peer."""
    return _encoder.encode(frame)


def decode_peer_frame(data: bytes) -> PeerFrame:
    """Decode a frame from the peer socket.

    Raises:
        MalformedFrames: The bytes are not a valid peer frame.
    """
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        raise MalformedFrames(f"no peer frame of {len(data)} bytes: {error}") from None
