"""Reads the write-ahead log, without any I/O of its own.

At most one frame is written without an fsync. So only the last frame may be incomplete, and only if
parts of it still have the segment's fill pattern. Everything else is damage, and is refused
(docs/internals/storage-format.md). :class:`LogReplay` then applies the batches in order; later ones
replace the entries of earlier ones.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from raftcache.errors import CorruptRecord
from raftcache.raft.types import Entry, Index, Term

from .wal_format import (
    HEADER_BYTES,
    SECTOR_BYTES,
    FrameHeader,
    FrameKind,
    SegmentHeader,
    damaged,
    decode_header,
    decode_payload,
    frame_bytes,
    looks_unwritten,
    segment_check,
    written_end,
)
from .wal_index import WalBatch, WalIndex


@dataclass(slots=True)
class SegmentScan:
    """The content of a segment."""

    path: str
    data: bytes
    fill: bytes
    """The content of a sector that was never written."""
    position: int
    """The offset of the next frame, after the last good one."""
    number: int
    """The number of the next frame."""
    chain: int
    """The ``check`` of the last good frame."""
    frames: list[tuple[int, bytes]] = field(default_factory=list)
    """Offset and payload of each frame that holds batches."""
    sealed: bool = False
    """The log continues in the next segment."""
    frame_offset: int = 0
    """Where the last good frame begins, seal included; 0 if there is none."""


def scan_segment(path: str, data: bytes, header: SegmentHeader) -> SegmentScan:
    """Read all good frames from a segment; stops at the first that is not.

    Raises:
        CorruptRecord: an intact frame is at a wrong position.
    """
    check = segment_check(data)
    scan = SegmentScan(path, data, header.fill, SECTOR_BYTES, header.first_frame, header.chain)
    while not scan.sealed:
        frame = decode_header(data, scan.position)
        if frame is None:
            break
        _check_place(scan, frame, check)
        payload = decode_payload(data, scan.position, frame)
        if payload is None:
            break
        scan.frame_offset = scan.position
        scan.position += frame_bytes(frame.length)
        if frame.kind == FrameKind.SEAL:
            scan.sealed = True
        else:
            scan.frames.append((scan.frame_offset, payload))
            scan.number += 1
            scan.chain = frame.check
    return scan


def intact_frames(data: bytes, check: int) -> Iterator[tuple[FrameHeader, bytes]]:
    """Yield each intact frame with batches, also after damage. ``check`` is that of the segment."""
    for offset, frame in _intact_headers(data, check):
        payload = decode_payload(data, offset, frame)
        if payload is not None and frame.kind == FrameKind.BATCHES:
            yield frame, payload


def segment_check_of_frames(data: bytes) -> int:
    """Return the checksum that the damaged header of a segment had; each frame repeats it.

    If the first frame is damaged too, a value in it may look like a frame. The last frame is used
    then.
    """
    check = 0
    for offset, frame in _intact_headers(data, None):
        check = frame.segment_check
        if offset == SECTOR_BYTES:
            break
    return check


def _intact_headers(data: bytes, check: int | None) -> Iterator[tuple[int, FrameHeader]]:
    offset = SECTOR_BYTES
    while offset < len(data):
        frame = decode_header(data, offset)
        if frame is None or check not in {None, frame.segment_check}:
            offset += SECTOR_BYTES
        else:
            yield offset, frame
            offset += frame_bytes(frame.length)


def torn_bytes(scan: SegmentScan) -> int:
    """Return the length of an unfinished frame after the last good one.

    Assumes that this is the log's last segment. 0 means that the log ends cleanly.

    Raises:
        CorruptRecord: the bytes can't be an unfinished write.
    """
    data = scan.data
    position = scan.position
    end = written_end(data, scan.fill)
    if end <= position:
        return 0
    if scan.sealed:
        raise damaged(scan.path, position, "something follows the segment's last frame")
    frame = decode_header(data, position)
    if frame is not None:
        _check_torn_payload(scan, frame, end)
    elif not data.startswith(scan.fill, position):
        # A sector is written whole, or at worst cut short: then nothing follows.
        if data[position + HEADER_BYTES : end] != scan.fill[HEADER_BYTES:]:
            raise damaged(scan.path, position, "the checksum of a frame's header is wrong")
    else:
        _refuse_later_frames(scan, position + SECTOR_BYTES)
    return end - position


def refuse_unsealed(scan: SegmentScan) -> CorruptRecord:
    """Return the error for a segment that others follow, and that stops before its seal."""
    why = "a frame is missing or its checksum is wrong, and later frames follow"
    return damaged(scan.path, scan.position, why)


def _check_place(scan: SegmentScan, frame: FrameHeader, check: int) -> None:
    """Refuse an intact header that was not written for this place."""
    why = ""
    if frame.segment_check != check:
        why = "a frame of another file is here"
    elif frame.number != scan.number or frame.chain != scan.chain:
        why = f"frame {frame.number} is where frame {scan.number} should be"
    elif frame.kind not in (FrameKind.BATCHES, FrameKind.SEAL):
        why = f"there is no kind of frame {frame.kind}"
    elif frame_bytes(frame.length) > len(scan.data) - scan.position:
        why = f"a frame claims {frame.length} bytes, more than there are"
    if why:
        raise damaged(scan.path, scan.position, why)


def _check_torn_payload(scan: SegmentScan, frame: FrameHeader, data_end: int) -> None:
    """Accept a last frame of which parts were never written; refuse one that was changed."""
    end = scan.position + frame_bytes(frame.length)
    if data_end > end:
        raise damaged(
            scan.path, scan.position, "a frame's checksum is wrong and other frames follow it"
        )
    if not looks_unwritten(scan.data[scan.position : end], scan.fill):
        raise damaged(scan.path, scan.position, "the checksum of the last frame is wrong")


def _refuse_later_frames(scan: SegmentScan, start: int) -> None:
    """Refuse a gap before an intact frame, which was written only after a sync."""
    check = segment_check(scan.data)
    for offset in range(start, len(scan.data), SECTOR_BYTES):
        frame = decode_header(scan.data, offset)
        if frame is not None and frame.segment_check == check and frame.number > scan.number:
            why = f"frame {scan.number} is missing, but frame {frame.number} follows"
            raise damaged(scan.path, scan.position, why)


class LogReplay:
    """The entries of the log, which begins after freed segments or a snapshot."""

    def __init__(self) -> None:
        self.wal_index = WalIndex()
        self.begin: tuple[Index, Term] = (0, 0)
        """The position after which the log begins: a snapshot must reach it."""
        self._entries: list[Entry] = []
        self._begin_is_current = True
        self._first_index: Index = 1

    def start_after(self, position: tuple[Index, Term]) -> None:
        """Let the log begin after a position; earlier entries are dropped."""
        self.begin = self.wal_index.last = position
        self._begin_is_current = True
        self._first_index = position[0] + 1
        self._entries.clear()

    def take(self, batch: WalBatch) -> str:
        """Apply a batch; return what is wrong with it, or an empty string."""
        problem = self.wal_index.find_problem([batch])
        if problem:
            return problem
        if batch.base is not None:
            self.start_after(batch.base)
        self.wal_index.take(batch)  # After the base, because the batch's own entries follow it.
        if batch.entries:
            first = batch.entries[0].index
            if any(entry.index != first + i for i, entry in enumerate(batch.entries)):
                return "entries are not contiguous"
            # A leader replaced these entries (Figure 2, receiver rule 3). Some of the replaced ones
            # may be in segments that were freed.
            del self._entries[max(0, first - self._first_index) :]
            self._first_index = min(self._first_index, first)
            self._begin_is_current = self._begin_is_current and first > self.begin[0]
            self._entries += batch.entries
        return ""

    def forget_before(self, index: Index) -> None:
        """Drop the entries before ``index`` from memory, because a snapshot contains them."""
        count = min(max(0, index - self._first_index), len(self._entries))
        del self._entries[:count]
        self._first_index += count

    def term_at(self, index: Index) -> Term | None:
        """Return the term of an entry, or of the position before the first; None for others."""
        position = index - self._first_index
        if 0 <= position < len(self._entries):
            return self._entries[position].term
        return self.begin[1] if index == self.begin[0] and self._begin_is_current else None

    def current_begin(self) -> tuple[Index, Term] | None:
        """Return ``begin`` with the present term of that entry; None if there is no such entry.

        The entry may have been replaced since the oldest segment was created (Figure 2, receiver
        rule 3). Its replacement is committed: earlier segments are freed only after a snapshot has
        reached it.
        """
        index = self.begin[0]
        term = self.term_at(index)
        return None if term is None else (index, term)

    def entries_after(self, index: Index) -> list[Entry]:
        """Return the entries after ``index``, which is in the log or just before it."""
        position = index + 1 - self._first_index
        assert position >= 0, "the log has all entries after a matching snapshot"
        return self._entries[position:]
