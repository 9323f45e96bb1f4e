"""Keeps the files of a node within its disk space, by removing old snapshots and their log (§7).

The space is what the settings allow (``Sizing.disk_bytes``), or what the file system has if that is
less. A part of it is reserved for the next snapshot, because only a snapshot frees the log. Older
snapshots and their log protect against a damaged file, and stay as long as there is room for them.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ...errors import RaftCacheError
from ...raft.types import Index
from ...sizing import Sizing
from ...storage.snapshot_file import StoredSnapshot
from ..context import NodeContext
from .setup import SnapshotSetup

RETRY_TICKS = 1_000
"""How long to wait after snapshots could not be checked or removed."""


class UnfinishedFile(NamedTuple):
    """A snapshot that is being taken or received."""

    size_bytes: int
    submitted_bytes: int
    """How much of it will be written without a further look at the space."""
    written_bytes: int


class Space(NamedTuple):
    """How many more bytes of log a node may write."""

    free_bytes: int
    """With the files that are there now."""
    room_bytes: int
    """Beside the newest snapshot and the whole next one, once older ones are removed."""
    is_short: bool
    """The file system is too small or too full for snapshots of this much data."""


class DiskSpace:
    """The snapshots on disk, and the space that is left beside them."""

    def __init__(self, node: NodeContext, setup: SnapshotSetup, sizing: Sizing) -> None:
        self._node = node
        self._setup = setup
        self.sizing = sizing
        self._stored = dict(setup.stored_bytes)
        self._released: Index = 0
        self._jobs = 0
        self._rest_ticks = 0

    @property
    def is_freeing(self) -> bool:
        """Whether files are being removed."""
        return self._jobs > 0 or self._node.storage.is_releasing

    @property
    def may_free(self) -> bool:
        """Whether there is an older snapshot, or log that the newest one replaces."""
        has_more = len(self._stored) > 1 or self._released < max(self._stored, default=0)
        return has_more and not self._rest_ticks

    @property
    def can_shrink(self) -> bool:
        """Whether space can be freed without another snapshot."""
        return self.is_freeing or self.may_free

    @property
    def has_closed_segment(self) -> bool:
        """Whether the log has a file that another snapshot would free."""
        return self._node.storage.size_bytes > self.sizing.segment_bytes

    def measure(
        self, state_bytes: int, begun: UnfinishedFile | None, in_use: Mapping[Index, int]
    ) -> Space:
        """Return the space that is left.

        Args:
            state_bytes: the size of a snapshot that contains the whole log.
            begun: the snapshot that is being taken or received.
            in_use: the sizes of open snapshots, which take space even after they are removed.
        """
        storage, sizing = self._node.storage, self.sizing
        files, newest = {**self._stored, **in_use}, max(self._stored, default=0)
        older = sum(size for index, size in files.items() if index < newest and index not in in_use)
        next_bytes, submitted, written = begun or (state_bytes, 0, 0)
        used = sum(files.values()) + written + storage.size_bytes
        if begun is None:
            # A leader may send a larger snapshot than this node would take.
            needed, reserved = state_bytes, max(state_bytes, sizing.snapshot_bytes)
        else:
            # The snapshot after this one gets the space of the newest, which may be too little.
            needed = reserved = next_bytes + max(0, state_bytes - files.get(newest, 0))
        # The present segment and the next one have their full size. One more entry may be accepted.
        margin = 2 * sizing.segment_bytes + 2 * sizing.request_bytes
        # The data exceeds the settings of this node if they were lowered, or the leader's differ.
        least = files.get(newest, 0) + max(next_bytes, sizing.snapshot_bytes) + next_bytes // 8
        free = max(sizing.disk_bytes, least + sizing.segment_bytes + margin) - used - margin
        room = free + older + written - reserved
        # The file system must also have room for the segment that follows the next one.
        entry_bytes = min(sizing.request_bytes, sizing.segment_bytes)
        available = storage.free_bytes - sizing.segment_bytes - 2 * entry_bytes
        fits = self.can_shrink or storage.free_bytes + written >= next_bytes
        if self.can_shrink or (fits and self.has_closed_segment):  # Otherwise waiting is useless.
            free, room = min(free, available), min(room, available + older + written - needed)
        for_snapshots = available + used - min(storage.size_bytes, sizing.segment_bytes)
        is_short = not fits or for_snapshots < 2 * next_bytes + next_bytes // 8
        # An entry can leave as much unused at the end of a segment as it takes in the next one.
        queued = 2 * storage.queued_bytes
        return Space(free - queued - (submitted - written), room - queued, is_short)

    def on_tick(self, ticks: int) -> None:
        """Count the ticks since the last call."""
        self._rest_ticks = max(0, self._rest_ticks - ticks)

    def count(self, stored: StoredSnapshot) -> None:
        """Count a new snapshot."""
        self._stored[stored.meta.last_included_index] = stored.size_bytes

    def on_stored(self, stored: StoredSnapshot) -> None:
        """Count the snapshot that the state rests on, and remove those that are too many."""
        self.count(stored)
        self._retain(self._setup.kept, verify=False)

    def free_oldest(self) -> None:
        """Remove the oldest snapshot with its log, or the log before the only one."""
        kept = max(1, len(self._stored) - 1)
        self._retain(kept, verify=kept == 1 and self._setup.kept > 1)

    def _retain(self, kept: int, *, verify: bool) -> None:
        catalog = self._setup.catalog

        def retain() -> tuple[Index, dict[Index, int]]:
            if verify and (damaged := catalog.find().damaged):
                raise damaged[0]  # The older files are all that is left.
            return catalog.retain(kept), catalog.sizes()

        self._jobs += 1
        self._setup.runner.submit(retain, self._on_retained)

    def _on_retained(self, outcome: tuple[Index, dict[Index, int]] | RaftCacheError) -> None:
        self._jobs -= 1
        if isinstance(outcome, RaftCacheError):
            self._rest_ticks = RETRY_TICKS
            self._node.publish("snapshot_failed", reason=str(outcome))
            return
        index, self._stored = outcome
        if index > 0:
            self._released = index
            self._node.storage.release(index)
