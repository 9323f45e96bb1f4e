"""Messages between members and a node that is not a member, or does not know whether it is one.

They start with a byte that MessagePack never uses, which distinguishes them from the frames of
members. Nodes accept only these messages from non-members. They also name the cluster.
"""

import re
from typing import Final, TypeAlias

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.errors import MalformedFrames
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Index, ServerId

MARK: Final = b"\xc1"
"""A byte that MessagePack never uses."""
NAME_BYTES_MAX: Final = 64

_ENDPOINT: Final = re.compile(r"tcp://([A-Za-z0-9_.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\]):[0-9]{1,5}")
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


class JoinRequest(msgspec.Struct, frozen=True, array_like=True, tag="join"):
    """A node asks to join, or whether it is still a member.

    ``incarnation`` is 0 for a node without state, which asks to join. Otherwise the node has not
    heard from any peer for a while and asks whether it is still a member. ``claim`` is a random
    text of each process that asks to join: an incarnation is given to one process and to no later
    process.
    """

    cluster_id: str
    node_id: str
    incarnation: int
    claim: str
    peer_endpoint: str
    client_endpoint: str


class JoinAnswer(msgspec.Struct, frozen=True, array_like=True, tag="joined"):
    """The answer to a join request.

    ``verdict``: ``granted`` (join as ``incarnation``), ``wait`` (ask again), ``removed`` (this
    incarnation is no longer a member and never will be), ``member`` (it is a member), ``copy``
    (another process is this member), ``lost`` (``source`` has no state either). ``message``
    explains it to users. ``configuration`` is the newest committed configuration that ``source``
    knows, and ``index`` its position in the log.
    """

    cluster_id: str
    source: ServerId
    node_id: str
    claim: str
    incarnation: int
    verdict: str
    message: str = ""
    configuration: Configuration | None = None
    index: Index = 0


class DiscoveryRequest(msgspec.Struct, frozen=True, array_like=True, tag="discover"):
    """A node with an empty directory asks the node at ``address`` whether it has a cluster.

    A member treats it as a :class:`JoinRequest`, and its answer names the cluster. A node that has
    no cluster either, or one with another name, sends a :class:`DiscoveryAnswer`.
    """

    cluster: str
    """The name of the cluster that the node is for."""
    node_id: str
    claim: str
    peer_endpoint: str
    client_endpoint: str
    address: str
    """The endpoint to which this request was sent."""


class DiscoveryAnswer(msgspec.Struct, frozen=True, array_like=True, tag="discovered"):
    """The answer of a node that has no cluster either, or one with another name.

    ``address`` and ``asked_by`` repeat the address and the claim in the request. The other fields
    are about the sender. ``seen`` has the claims of the nodes that it would create a cluster with.
    """

    address: str
    asked_by: str
    cluster: str
    node_id: str
    claim: str
    peer_endpoint: str
    client_endpoint: str
    seen: tuple[str, ...] = ()
    restores: bool = False
    """Whether the node begins the cluster with a snapshot."""


JoinFrame: TypeAlias = JoinRequest | JoinAnswer | DiscoveryRequest | DiscoveryAnswer

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(JoinFrame)


def is_join_frame(data: bytes) -> bool:
    """Return whether a frame from the peer socket is one of these messages."""
    return data.startswith(MARK)


def encode_join_frame(frame: JoinFrame) -> bytes:
    """Encode a join message."""
    return MARK + _encoder.encode(frame)


def decode_join_frame(data: bytes) -> JoinFrame:
    """Decode a join message.

    Raises:
        MalformedFrames: The bytes are invalid, or a name or endpoint in them is.
    """
    frame: JoinFrame
    try:
        frame = _decoder.decode(data[len(MARK) :])
    except (msgspec.DecodeError, RecursionError) as error:
        raise MalformedFrames(f"no join frame of {len(data)} bytes: {error}") from None
    well_formed = is_node_name(frame.node_id)
    if isinstance(frame, JoinRequest | JoinAnswer):
        well_formed = well_formed and 0 <= frame.incarnation < 2**63
    if not isinstance(frame, JoinAnswer):
        endpoints = (frame.peer_endpoint, frame.client_endpoint)
        well_formed = well_formed and all(map(is_endpoint, endpoints))
    if not well_formed or len(frame.claim) > NAME_BYTES_MAX:
        raise MalformedFrames(f"a join frame of {len(data)} bytes names no node")
    return frame


def is_endpoint(text: str) -> bool:
    """Return whether a node can connect to this ZeroMQ endpoint."""
    return _ENDPOINT.fullmatch(text) is not None and 0 < split_address(text).port < 2**16


def is_node_name(text: str) -> bool:
    """Return whether this is a valid name for a node."""
    return _NAME.fullmatch(text) is not None
