"""A snapshot that is being taken: the loop reads the state, the worker thread writes the file.

A slice delays the requests that arrived with it. So a tick reads only a few slices, and half as
many while much is written: a snapshot may take long, as long as the log has room meanwhile. If
writes use up that room faster than the snapshot advances, it is not throttled any more. If it still
falls behind, writes wait for it, a little at a time instead of all at the end.

Each slice also costs a turn of the loop and a switch to the worker thread. While much is written,
requests wait for other writes anyway, so slices are fewer and larger then.
"""

from dataclasses import dataclass

from ...errors import RaftCacheError
from ...storage.snapshot_file import SnapshotWriter, StoredSnapshot
from ...storage.snapshot_format import SnapshotMeta
from ...store.snapshots.writer import SnapshotRun
from .disk_space import UnfinishedFile

SLICES_QUEUED_MAX = 8
"""How many slices may wait for the disk before reading pauses."""
BUSY_BYTES = 16 * 1024
"""If a tick has applied this much, applying took as long as a slice or more."""
AVERAGED_TICKS = 8
"""Large batches arrive only every few ticks. The node is not idle between them."""
LATE_SLICES = 16
"""A slice of a snapshot that is behind the writes has this many times the usual size."""
PACED_SHARE = 0.7
"""Writes get this share of the room in step with the snapshot, and the rest at its start."""
HEAD_START_SHARE = 0.05
"""How much of the room writes may use ahead of the snapshot before it counts as behind."""


class SnapshotThrottle:
    """How much of a snapshot a tick may read.

    Args:
        tick_bytes: how much that is while little is written.
    """

    def __init__(self, tick_bytes: int) -> None:
        self._tick_bytes = self._left_bytes = tick_bytes
        self.is_disabled = False
        """Read as fast as the disk can write, because requests wait for the snapshot."""
        self.is_behind = False
        """Whether writes use up the room of the log faster than the snapshot advances."""
        self.waits_for_space = False
        """Whether the disk has no room for more of the snapshot until old files are removed."""
        self._mean_applied_bytes = 0

    @property
    def allows_more(self) -> bool:
        """Whether another slice may be read in this tick."""
        if self.waits_for_space:
            return False
        return self._left_bytes > 0 or self.is_disabled or self.is_behind

    def slice_bytes(self, usual_bytes: int) -> int:
        """Return the size of the next slice: under load, as much as a tick applies on average."""
        if self.is_behind:
            return LATE_SLICES * usual_bytes
        if self._mean_applied_bytes < BUSY_BYTES:
            return usual_bytes
        return max(usual_bytes, min(self._mean_applied_bytes, self._left_bytes))

    def on_cut(self, size_bytes: int) -> None:
        """Count a slice."""
        self._left_bytes -= size_bytes

    def on_tick(self, applied_bytes: int = 0) -> None:
        """Start the next tick. What the last one has not used is lost.

        ``applied_bytes``: how much was applied in the last one.
        """
        self._mean_applied_bytes += (applied_bytes - self._mean_applied_bytes) // AVERAGED_TICKS
        is_busy = max(applied_bytes, self._mean_applied_bytes) >= BUSY_BYTES
        self._left_bytes = self._tick_bytes // 2 if is_busy else self._tick_bytes


@dataclass(eq=False)
class SnapshotInProgress:
    """One snapshot on its way to disk, which replaces ``log_bytes`` of the log."""

    run: SnapshotRun
    meta: SnapshotMeta
    throttle: SnapshotThrottle
    log_bytes: int
    cut_bytes: int = 0
    writer: SnapshotWriter | None = None
    queued: int = 0
    read_to_end: bool = False
    _room_bytes_max: int = 0
    _failure: RaftCacheError | None = None

    @property
    def may_cut(self) -> bool:
        """Whether the next slice may be read now."""
        is_open = self.writer is not None and not self.read_to_end
        return is_open and self.queued < SLICES_QUEUED_MAX and self.throttle.allows_more

    @property
    def file(self) -> UnfinishedFile:
        """How large the file will be, and how far it is."""
        written_bytes = self.writer.written_bytes if self.writer is not None else 0
        return UnfinishedFile(self.run.snapshot_bytes, self.cut_bytes, written_bytes)

    def keep_pace(self, room_bytes: int) -> int:
        """Return how much of the room that the log has left may be used at this point."""
        self._room_bytes_max = whole = max(self._room_bytes_max, room_bytes)
        done = 1.0 if self.read_to_end else min(1.0, self.cut_bytes / self.run.snapshot_bytes)
        on_schedule = whole * (1 - HEAD_START_SHARE - PACED_SHARE * done)
        self.throttle.is_behind = room_bytes <= on_schedule
        return room_bytes - int(whole * PACED_SHARE * (1 - done))

    # Runs in the worker thread, where slices may follow one that could not be written.

    def write(self, data: bytes) -> None:
        """Write a slice, unless an earlier one has failed."""
        try:
            self._intact_writer().add(data)
        except RaftCacheError as error:
            self._failure = error
            raise

    def finish(self) -> StoredSnapshot:
        """Make the snapshot durable, unless a slice is missing."""
        return self._intact_writer().finish()

    def _intact_writer(self) -> SnapshotWriter:
        if self._failure is not None:
            raise self._failure
        assert self.writer is not None, "no slice is read without it"
        return self.writer
