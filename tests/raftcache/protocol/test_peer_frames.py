"""Frames between nodes of different releases: bytes that must stay readable."""

import msgspec

from raftcache.protocol.peer import PeerFrame, decode_peer_frame, encode_peer_frame
from raftcache.raft.messages import PreVote

FRAME = PeerFrame("c", "n4#2", "n3#1", [PreVote("n4#2", "n3#1", 3, 2, 9, 2)], version=2)
SAID = "tcp://127.0.0.1:7504"
FIRST_FIELDS = 11
"""The fields of a frame before senders said where they listen, and which keys were read."""
BEFORE = bytes.fromhex(
    "9b a163 a46e342332 a46e332331 91 9701a46e342332a46e33233103020902 90 90 90 90 02 00 90"
)


def test_frame_of_an_older_release_without_reply_to_is_decoded() -> None:
    assert decode_peer_frame(BEFORE) == FRAME


def test_current_frame_starts_with_the_fields_of_older_releases() -> None:
    frame = msgspec.structs.replace(FRAME, reply_to=SAID)

    data = encode_peer_frame(frame)

    fields = msgspec.msgpack.decode(data)
    assert msgspec.msgpack.encode(fields[:FIRST_FIELDS]) == BEFORE
    assert fields[FIRST_FIELDS:] == [SAID, [], 0, [], None, [], [], b""]
    assert decode_peer_frame(data) == frame
