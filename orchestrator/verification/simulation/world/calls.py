"""Requests and replies of clients: real frames, decoded."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, cast

import msgspec

from raftcache.limits import TIMEOUT_MS_DEFAULT
from raftcache.protocol.join import decode_join_frame, is_join_frame
from raftcache.protocol.peer import PeerFrame, decode_peer_frame

LINE_MAX = 400


@dataclass(slots=True)
class SimulatedCall:
    """One request, and its reply.

    Attributes:
        number: unique in its run; also the request's ``id`` and its routing id.
        node: the node that received it.
        socket: 0: the clients', 1: the administration's.
        frames: the frames that were sent, routing id first.
        sent_us: when they were sent.
        timeout_ms: the timeout in the request.
        life: the node's incarnation at which it arrived; 0: none.
        replies: all replies; more than one is a defect.
        on_answer: called with this call when a reply arrives.
        is_fresh_read: it is a linearizable read.
        floor_rev: the newest revision that any node had applied when it arrived.
    """

    number: int
    node: str
    socket: int
    frames: list[bytes]
    sent_us: int
    timeout_ms: int = TIMEOUT_MS_DEFAULT
    life: int = 0
    replies: list[Any] = field(default_factory=list)
    on_answer: Callable[["SimulatedCall"], None] | None = None
    is_fresh_read: bool = False
    floor_rev: int = 0

    @property
    def done(self) -> bool:
        """Return whether a reply has arrived."""
        return bool(self.replies)

    @property
    def reply(self) -> dict[str, Any]:
        """The only reply."""
        assert len(self.replies) == 1, f"{len(self.replies)} answers to {self}"
        reply: dict[str, Any] = self.replies[0]
        return reply

    @property
    def outcome(self) -> str:
        """``ok``, the error's code with ``applied`` (``timeout/unknown``), or ``silence``."""
        if not self.done:
            return "silence"
        reply = self.reply
        return "ok" if reply["ok"] else f"{reply['error']}/{reply['applied']}"


def request_frames(number: int, fields: dict[str, Any], *, json: bool = False) -> list[bytes]:
    """Return what a ROUTER socket receives when a REQ socket sends this request."""
    request = {"id": number, **fields}
    body = msgspec.json.encode(request) if json else msgspec.msgpack.encode(request)
    return [routing_id(number), b"", body]


def routing_id(number: int) -> bytes:
    """Return the routing id of a call's connection."""
    return b"client-%d" % number


def call_number(envelope: list[bytes]) -> int:
    """Return the number of the call that a reply with this envelope belongs to."""
    return int(envelope[0].removeprefix(b"client-"))


def decode_reply(frame: bytes) -> dict[str, Any]:
    """Decode a reply."""
    codec = msgspec.json if frame.startswith(b"{") else msgspec.msgpack
    return cast("dict[str, Any]", codec.decode(frame))


@lru_cache(maxsize=1)
def peer_frame(data: bytes) -> PeerFrame:
    """Decode a frame between members; a join request counts as empty."""
    return PeerFrame("", "", "", []) if is_join_frame(data) else decode_peer_frame(data)


def describe_frame(data: bytes) -> str:
    """Describe a frame between nodes in one line."""
    if is_join_frame(data):
        return str(decode_join_frame(data))[:LINE_MAX]
    frame = decode_peer_frame(data)
    parts: list[object] = [*frame.messages, *frame.forwarded, *frame.answers, *frame.acks]
    parts += [f"chunk of {chunk.size_bytes} at {chunk.offset}" for chunk in frame.chunks]
    return " ".join(str(part) for part in parts)[:LINE_MAX]
