"""A snapshot that is being taken: the loop reads the state, the worker thread writes the file.

A slice delays the requests that arrived with it. So a tick reads only a few slices, and half as
many while much is written: a snapshot may take long, but it must not slow writes down.

Each slice also costs a turn of the loop and a switch to the worker thread. While much is written,
requests wait for other writes anyway, so slices are fewer and larger then.
"""

from ...errors import RaftCacheError
from ...storage.snapshot_file import SnapshotWriter, StoredSnapshot
from ...storage.snapshot_format import SnapshotMeta
from ...store.snapshots.writer import SnapshotRun

BUSY_BYTES = 16 * 1024
"""If a tick has applied so much, applying took as long as a slice or more."""
AVERAGED_TICKS = 8
"""Large batches arrive only every few ticks. The node is not idle between them."""


class SnapshotThrottle:
    """How much of a snapshot a tick may read.

    Args:
        tick_bytes: how much that is while little is written.
    """

    def __init__(self, tick_bytes: int) -> None:
        self._tick_bytes = self._left_bytes = tick_bytes
        self._is_disabled = False
        self._mean_applied_bytes = 0

    @property
    def allows_more(self) -> bool:
        """Whether another slice may be read in this tick."""
        return self._left_bytes > 0 or self._is_disabled

    def slice_bytes(self, usual_bytes: int) -> int:
        """Return the size of the next slice: under load, as much as a tick applies on average."""
        if self._mean_applied_bytes < BUSY_BYTES:
            return usual_bytes
        return max(usual_bytes, min(self._mean_applied_bytes, self._left_bytes))

    def disable(self) -> None:
        """Read as fast as the disk can write, because requests wait for the snapshot."""
        self._is_disabled = True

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


class SnapshotInProgress:
    """One snapshot on its way to disk."""

    def __init__(self, run: SnapshotRun, meta: SnapshotMeta, throttle: SnapshotThrottle) -> None:
        self.run = run
        self.meta = meta
        self.throttle = throttle
        self.writer: SnapshotWriter | None = None
        self.queued = 0
        self.read_to_end = False
        self._failure: RaftCacheError | None = None

    # Runs in the worker thread, where slices may follow one that could not be written.

    def write(self, writer: SnapshotWriter, data: bytes) -> None:
        """Write a slice, unless an earlier one has failed."""
        if self._failure is not None:
            raise self._failure
        try:
            writer.add(data)
        except RaftCacheError as error:
            self._failure = error
            raise

    def finish(self, writer: SnapshotWriter) -> StoredSnapshot:
        """Make the snapshot durable, unless a slice is missing."""
        if self._failure is not None:
            raise self._failure
        return writer.finish()
