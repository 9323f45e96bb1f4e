"""Leaves the commands of a recovered log on disk until they are applied or sent.

A node learns only from a leader which entries are committed, so it loads its snapshot before it can
apply and free any entry. The log may be as large as the snapshot, and both would nearly double the
node's memory. So recovery notes where the entries are, and they are read a second time.

The segments stay open meanwhile, so that a node can still store files again that were deleted.
"""

import weakref
from dataclasses import dataclass
from functools import partial
from typing import cast

from raftcache.errors import DiskFailed
from raftcache.raft.log import UnloadedData, data_bytes_of
from raftcache.raft.types import Entry, EntryKind, Index, Term

from .advice import how_to_replace
from .files import Files
from .wal import decode_batches
from .wal_format import SECTOR_BYTES, frame_bytes, segment_check
from .wal_index import WalBatch
from .wal_reader import SegmentScan, intact_frames

RANGE_BYTES = 256 * 1024
"""How much of a segment is read at once, unless a frame is larger."""
LOADED_BYTES = 16 * 1024 * 1024
"""How much of the log's end stays in memory, at least."""


@dataclass(slots=True)
class FrameRange:
    """Consecutive frames of a segment."""

    path: str
    check: int
    """The checksum of the segment's header."""
    start: int
    end: int
    first_index: Index
    """The frames replace all entries of earlier frames from this index on."""


def note_frame(
    ranges: list[FrameRange], scan: SegmentScan, frame: tuple[int, bytes], batches: list[WalBatch]
) -> None:
    """Add a frame, given by its offset and payload, to the last range or to a new range."""
    offset, payload = frame
    for batch in batches:
        if not batch.entries:
            continue
        index = batch.entries[0].index
        if not ranges or ranges[-1].path != scan.path or offset >= ranges[-1].start + RANGE_BYTES:
            ranges.append(FrameRange(scan.path, segment_check(scan.data), offset, offset, index))
        last = ranges[-1]
        last.end = offset + frame_bytes(len(payload))
        last.first_index = min(last.first_index, index)


def unload_entries(
    files: Files, entries: list[Entry], ranges: list[FrameRange], *, open_files_max: int
) -> None:
    """Replace the commands of all but the newest entries by their place on disk.

    Entries stay in memory if their segment can't be kept open. So do those of the newest segment:
    no later file proves its length, so the next start would accept an older copy of it.
    """
    segments: dict[str, _OpenSegment] = {}
    end = len(entries)
    loaded_bytes = 0
    newest_path = ranges[-1].path if ranges else ""
    while ranges and end:
        frames = ranges.pop()
        start = min(end, max(0, frames.first_index - entries[0].index))
        positions = [at for at in range(start, end) if entries[at].kind is EntryKind.COMMANDS]
        end = start
        size_bytes = data_bytes_of([entries[at] for at in positions])
        loaded_bytes += size_bytes
        if loaded_bytes <= LOADED_BYTES or frames.path == newest_path or not size_bytes:
            continue
        if frames.path not in segments:
            if len(segments) >= open_files_max:
                return
            try:
                segments[frames.path] = _OpenSegment(files, frames.path)
            except OSError:
                return
        read = partial(segments[frames.path].read, frames)
        data = UnloadedData(size_bytes // len(positions), read)
        for at in positions:
            entry = entries[at]
            entries[at] = Entry(entry.index, entry.term, entry.kind, cast("bytes", data))


class _OpenSegment:
    """A segment that is closed when no entry refers to it any more."""

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self._handle = files.open(path, write=False)
        weakref.finalize(self, files.close, self._handle)

    def read(self, frames: FrameRange, index: Index, term: Term) -> list[Entry]:
        """Return the entries of all intact frames.

        Raises:
            DiskFailed: the entry with this index and term is not among them.
        """
        start = frames.start - SECTOR_BYTES  # `intact_frames` skips a sector, as for a header.
        try:
            data = self._files.read(self._handle, frames.end - start, start)
        except OSError as error:
            raise _unreadable(frames, index, str(error)) from error
        entries = [
            entry
            for _, payload in intact_frames(data, frames.check)
            for batch in decode_batches(payload)
            for entry in batch.entries
        ]
        if not any(entry.index == index and entry.term == term for entry in entries):
            raise _unreadable(frames, index, "the file was damaged or overwritten")
        return entries


def _unreadable(frames: FrameRange, index: Index, why: str) -> DiskFailed:
    directory = frames.path.rpartition("/")[0]
    return DiskFailed(
        f"{frames.path}: entry {index} was intact when this node started, but can't be read again: "
        f"{why}. The node has no other copy of the entry, so it stops. Start it again, so that it "
        f"checks its files. If it finds damage, replace it. {how_to_replace(directory)}"
    )
