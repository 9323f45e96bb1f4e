"""Moves a stored cluster to other ports.

The log and the snapshots contain the endpoints of the members. Their ports are replaced by others
of the same length, and the checksums are updated. All other bytes stay as the release wrote them.
"""

import json
import re
import struct
from pathlib import Path
from zlib import crc32

import msgspec

from raftcache.storage.wal_format import (
    SECTOR_BYTES,
    FrameKind,
    decode_header,
    decode_payload,
    decode_segment_header,
    encode_frame,
    encode_segment_header,
    segment_check,
)

_SNAPSHOT_META = 36
"""The offset of a snapshot's metadata, which begins with its length."""
_MORE = 0x8000_0000


def move_cluster(state: Path, old_base: int, new_base: int) -> None:
    """Move the state folder of a stopped cluster; both bases have five digits."""

    def moved(data: bytes) -> bytes:
        return re.sub(
            rb"(127\.0\.0\.1:)(\d{5})",
            lambda found: found[1] + b"%d" % (int(found[2]) - old_base + new_base),
            data,
        )

    remembered = state / "cluster.json"
    text = moved(remembered.read_bytes()).replace(b"%d" % old_base, b"%d" % new_base)
    remembered.write_bytes(text)
    for node in (state / "nodes").iterdir():
        _move_identity(node / "identity", moved)
        _move_log(sorted(node.glob("wal-*.seg")), moved)
        for snapshot in node.glob("snapshot-*"):
            snapshot.write_bytes(_moved_snapshot(snapshot.read_bytes(), moved))


def _move_identity(path, moved):
    identity = json.loads(moved(path.read_bytes()))["identity"]
    content = json.dumps(identity, separators=(",", ":")).encode()
    stored = {"identity": identity, "checksum": f"crc32 {crc32(content):08x}"}
    path.write_text(json.dumps(stored, indent=2))


def _move_log(segments, moved):
    chain = None
    for path in segments:
        data = path.read_bytes()
        header = decode_segment_header(data[:SECTOR_BYTES], str(path))
        chain = header.chain if chain is None else chain
        new = bytearray(encode_segment_header(msgspec.structs.replace(header, chain=chain)))
        while (frame := decode_header(data, len(new))) is not None:
            encoded, check = encode_frame(
                moved(decode_payload(data, len(new), frame)),
                kind=FrameKind(frame.kind),
                number=frame.number,
                chain=chain,
                segment_check=segment_check(new[:SECTOR_BYTES]),
                fill=header.fill,
            )
            new += encoded
            chain = check if frame.kind == FrameKind.BATCHES else chain
        path.write_bytes(bytes(new) + data[len(new) :])


def _moved_snapshot(data, moved):
    start = _SNAPSHOT_META + 4 + int.from_bytes(data[_SNAPSHOT_META : _SNAPSHOT_META + 4], "little")
    new = moved(data[:start])
    chain = crc32(new)
    new += struct.pack("<I", chain)
    position, count = len(new), 0
    while length := int.from_bytes(data[position : position + 4], "little"):
        end = position + 8 + (length & ~_MORE)
        part = data[position + 8 : end]
        chain = crc32(part, crc32(struct.pack("<I", length), chain))
        new += struct.pack("<II", length, chain) + part
        position, count = end, count + 1
    check = crc32(struct.pack("<Q", count), crc32(bytes(4), chain))
    return new + struct.pack("<IIQ4s", 0, check, count, b"end\n")
