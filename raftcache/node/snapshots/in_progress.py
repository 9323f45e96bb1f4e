"""A snapshot that is being taken: the loop reads the state, the worker thread writes the file.

A slice delays the requests that arrived with it. So slices are read in idle turns, in which no
request waits. A node that has too few idle turns still keeps a minimum pace. That pace grows with
the writes, because a start must apply everything that is written during the snapshot. If writes use
up the room of the log faster than the snapshot advances, it is not throttled any more. If it still
falls behind, writes wait for it, a little at a time instead of all at the end.

Short commands can take long to apply, so a snapshot also gets a minimum share of the node's time.
While it has had less, each turn reads a slice, and a leader's committed entries wait, which slows
the writers. A follower's entries never wait: it would only fall behind, and be slow to take over.

Each slice also costs a turn of the loop. Slices are therefore larger in the pauses between
requests, and while so much is written that requests wait for other writes anyway.
"""

from dataclasses import dataclass

from raftcache.errors import RaftCacheError
from raftcache.raft.types import Index
from raftcache.storage.snapshot_file import SnapshotWriter, StoredSnapshot
from raftcache.storage.snapshot_format import SnapshotMeta
from raftcache.store.snapshots.writer import SnapshotRun

from .disk_space import UnfinishedFile
from .setup import SnapshotSizes

BLOCKS_QUEUED_MAX = 8
"""How many blocks of the file may wait for the disk before reading pauses."""
BYTES_PER_WRITTEN_BYTE = 4
"""A snapshot advances at least this many times as fast as the log grows."""
QUIET_SLICES = 8
QUIET_FACTOR = 4
"""After so many slices without a request or an entry, slices are this many times as large."""
AVERAGED_TICKS = 8
"""Large batches arrive only every few ticks. The node is not idle between them."""
LATE_SLICES = 16
"""A slice of a snapshot that is behind the writes has this many times the usual size."""
PACED_SHARE = 0.7
"""Writes get this share of the room in step with the snapshot, and the rest at its start."""
HEAD_START_SHARE = 0.05
"""How much of the room writes may use ahead of the snapshot before it counts as behind."""
SECONDS_PER_APPLIED_SECOND = 3
"""A snapshot gets at least this many times as much time as the entries that are applied."""
HEAD_START_SECONDS = 1.0
"""How much of that time a snapshot does not claim, so that a short snapshot never delays
entries."""
STEP_SECONDS_MAX = 0.15
"""A longer slice or entry counts only this much, because the process may have been paused."""


class SnapshotThrottle:
    """Decides whether a turn reads a slice of the snapshot, and of which size."""

    def __init__(self, sizes: SnapshotSizes) -> None:
        self._sizes = sizes
        self._tick_bytes = 0
        """What this tick has read."""
        self._owed_bytes = 0
        """How far the snapshot is behind its minimum pace. If it is ahead, this is negative."""
        self._quiet_slices = 0
        self.is_disabled = False
        """Read as fast as the disk can write, because requests wait for the snapshot."""
        self.is_behind = False
        """Whether writes use up the room of the log faster than the snapshot advances."""
        self.waits_for_space = False
        """Whether the disk has no room for more of the snapshot until old files are removed."""
        self._mean_applied_bytes = 0
        self.spent_seconds = 0.0
        """The time of all slices."""
        self._claimed_seconds = -HEAD_START_SECONDS

    @property
    def lacks_time(self) -> bool:
        """Whether the snapshot has had less than its share of the node's time."""
        return self.spent_seconds < self._claimed_seconds

    def allows_slice(self, *, is_idle: bool) -> bool:
        """Return whether this turn may read a slice. ``is_idle``: no request would wait for it."""
        if self.waits_for_space:
            return False
        if self.is_disabled or self.is_behind or self.lacks_time:
            return True
        return self._tick_bytes < self._sizes.pace_bytes and (is_idle or self._owed_bytes > 0)

    @property
    def slice_bytes(self) -> int:
        """The size of the next slice: under load, as much as the writes of a tick demand."""
        usual_bytes = self._sizes.slice_bytes
        if self.is_behind:
            return LATE_SLICES * usual_bytes
        wanted_bytes = self._write_pace_bytes
        if self._quiet_slices >= QUIET_SLICES or self.lacks_time:
            wanted_bytes = max(wanted_bytes, QUIET_FACTOR * usual_bytes)
        return max(
            usual_bytes, min(wanted_bytes, LATE_SLICES * usual_bytes, self._sizes.pace_bytes)
        )

    def on_work(self, seconds: float) -> None:
        """Count the time in which a turn has applied entries.

        A lag, as after a wait for the disk, is not made up for.
        """
        self._quiet_slices = 0
        claimed = min(self._claimed_seconds, self.spent_seconds)
        self._claimed_seconds = claimed + SECONDS_PER_APPLIED_SECOND * min(
            seconds, STEP_SECONDS_MAX
        )

    def on_cut(self, size_bytes: int, seconds: float) -> None:
        """Count a slice."""
        self.spent_seconds += min(seconds, STEP_SECONDS_MAX)
        self._owed_bytes -= size_bytes
        self._tick_bytes += size_bytes
        self._quiet_slices += 1

    def on_request(self) -> None:
        """Record that this node has answered a request."""
        self._quiet_slices = 0

    def on_tick(self, applied_bytes: int = 0) -> None:
        """Start the next tick. ``applied_bytes`` is how much was applied in the last tick.

        A lead over the minimum pace counts for a few ticks. A lag is not made up for.
        """
        self._mean_applied_bytes += (applied_bytes - self._mean_applied_bytes) // AVERAGED_TICKS
        self._tick_bytes = 0
        pace_bytes = max(self._sizes.pace_bytes_min, self._write_pace_bytes)
        lead_bytes = min(max(0, -self._owed_bytes), AVERAGED_TICKS * pace_bytes)
        self._owed_bytes = pace_bytes - lead_bytes

    @property
    def _write_pace_bytes(self) -> int:
        return BYTES_PER_WRITTEN_BYTE * self._mean_applied_bytes


@dataclass(eq=False)
class SnapshotInProgress:
    """One snapshot on its way to disk, which replaces ``log_bytes`` of the log."""

    run: SnapshotRun
    meta: SnapshotMeta
    throttle: SnapshotThrottle
    log_bytes: int
    tail_start: Index
    """The entries up to this one are not kept for followers (``when_due``)."""
    cut_bytes: int = 0
    cpu_seconds: float = 0.0
    writer: SnapshotWriter | None = None
    queued: int = 0
    read_to_end: bool = False
    _room_bytes_max: int = 0
    _failure: RaftCacheError | None = None

    def may_cut(self, *, is_idle: bool) -> bool:
        """Return whether the next slice may be read now."""
        is_open = self.writer is not None and not self.read_to_end
        has_room = self.queued < BLOCKS_QUEUED_MAX
        return is_open and has_room and self.throttle.allows_slice(is_idle=is_idle)

    @property
    def delays_entries(self) -> bool:
        """Whether a leader's entries wait for the next slice. They never wait for the disk."""
        return self.throttle.lacks_time and self.may_cut(is_idle=False)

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

    # Runs in the worker thread, where blocks may follow a block that could not be written.

    def write(self, block: bytes) -> None:
        """Write a block of the file, unless an earlier write has failed."""
        try:
            self._intact_writer().write(block)
        except RaftCacheError as error:
            self._failure = error
            raise

    def finish(self) -> StoredSnapshot:
        """Make the snapshot durable, unless a block is missing."""
        return self._intact_writer().finish()

    def _intact_writer(self) -> SnapshotWriter:
        if self._failure is not None:
            raise self._failure
        assert self.writer is not None, "no slice is read without it"
        return self.writer
