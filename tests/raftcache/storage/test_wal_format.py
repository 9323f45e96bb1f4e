"""Encoding of log frames."""

import pytest

from raftcache.storage.wal_format import (
    HEADER_BYTES,
    SECTOR_BYTES,
    TRAILER_BYTES,
    FrameKind,
    decode_header,
    decode_payload,
    encode_frame,
    fill_pattern,
    frame_bytes,
    looks_unwritten,
)

ONE_SECTOR = SECTOR_BYTES - HEADER_BYTES - TRAILER_BYTES
FILL = fill_pattern(1)


def encoded(payload: bytes, number: int = 7) -> bytes:
    frame, check = encode_frame(
        payload, kind=FrameKind.BATCHES, number=number, chain=3, segment_check=5, fill=FILL
    )
    assert int.from_bytes(frame[:4], "little") == check
    return frame


@pytest.mark.parametrize(
    ("length", "sectors"),
    [(0, 1), (1, 1), (ONE_SECTOR, 1), (ONE_SECTOR + 1, 2), (ONE_SECTOR + 512, 2), (1 << 20, 2049)],
)
def test_a_frame_takes_whole_sectors(length: int, sectors: int) -> None:
    assert frame_bytes(length) == sectors * SECTOR_BYTES
    assert len(encoded(b"x" * length)) == sectors * SECTOR_BYTES


@pytest.mark.parametrize(
    "payload",
    [b"", b"x", FILL[1:], FILL, FILL * 10, b"x" * 480 + FILL + b"y", bytes(5000), b"\xff" * 999],
    ids=len,
)
def test_frame_round_trips_and_never_looks_unwritten(payload: bytes) -> None:
    frame = encoded(payload)

    header = decode_header(frame, 0)

    assert (header.length, header.chain, header.number, header.segment_check) == (
        len(payload),
        3,
        7,
        5,
    )
    assert decode_payload(frame, 0, header) == payload
    assert not looks_unwritten(frame, FILL)


@pytest.mark.parametrize("sector", range(5))
def test_missing_sector_is_detected(sector: int) -> None:
    frame = bytearray(encoded(b"x" * 2400))
    assert len(frame) == 5 * SECTOR_BYTES

    frame[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES] = FILL

    assert looks_unwritten(bytes(frame), FILL)


def test_zeros_are_no_header() -> None:
    assert decode_header(bytes(SECTOR_BYTES), 0) is None
    assert decode_header(bytes(20), 0) is None
