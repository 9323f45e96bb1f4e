"""Who has sent a message, where credentials show it."""

import msgspec

from raftcache.common.formats.key_files import ClientRole
from raftcache.errors import MalformedFrames
from raftcache.raft.types import ServerId

from .join import JoinAnswer, decode_join_frame, is_join_frame


class AuthenticatedClient(bytes):
    """The routing id of a client, and its role when the message was received."""

    role: ClientRole | None
    """None: the credential was revoked after the client had connected."""


class _Head(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The first fields of a :class:`~.peer.PeerFrame`."""

    cluster_id: str
    source: ServerId


_decode = msgspec.msgpack.Decoder(_Head).decode


def sender_of(data: bytes) -> str:
    """Return which node a frame of a peer names as its sender; empty if it is invalid.

    Compare it with the owner of the key.
    """
    try:
        if not is_join_frame(data):
            return _node_of(_decode(data).source)
        frame = decode_join_frame(data)
    except (msgspec.DecodeError, RecursionError, MalformedFrames):
        return ""
    return _node_of(frame.source) if isinstance(frame, JoinAnswer) else frame.node_id


def _node_of(server_id: ServerId) -> str:
    return server_id.rpartition("#")[0]
