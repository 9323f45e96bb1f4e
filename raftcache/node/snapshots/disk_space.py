"""Keeps the files of a node within its disk space, by removing old snapshots and their log (§7).

The space is what the settings allow (``Sizing.disk_bytes``), or what the file system has if that is
less. A part of it is reserved for the next snapshot, because only a snapshot frees the log. Older
snapshots and their log protect against a damaged file, and stay as long as there is room for them.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from raftcache.errors import CorruptRecord, RaftCacheError
from raftcache.node.context import NodeContext
from raftcache.raft.types import Index
from raftcache.sizing import Sizing
from raftcache.storage.snapshot_file import StoredSnapshot

from .setup import SnapshotSetup

RETRY_TICKS = 1_000
"""How long to wait after snapshots could not be checked or removed."""
HEADROOM_SHARE = 8
"""The log may always grow by the size of a snapshot, divided by this."""


class UnfinishedFile(NamedTuple):
    """A snapshot that is being taken or received."""

    size_bytes: int
    submitted_bytes: int
    """How much of the snapshot will be written without a further look at the space."""
    written_bytes: int


class Space(NamedTuple):
    """How many more bytes of log a node may write."""

    free_bytes: int
    """With the files that are there now."""
    room_bytes: int
    """The room beside the newest snapshot and the whole next snapshot, once older snapshots are
    removed."""
    is_short: bool
    """The file system is too small or too full for snapshots of this much data."""


class _Usage(NamedTuple):
    """What the files of a node take, and what its next snapshot will take, in bytes."""

    total: int
    """The log and all snapshots, including the unfinished one and removed ones that are open."""
    newest_snapshot: int
    next_snapshot: int
    """The final size of the unfinished snapshot, or else of one that would begin now."""
    written: int
    """The part of the next snapshot that is on disk."""
    reclaimable: int
    """The part of ``total`` that the next snapshot can count on: ``written``, and the older
    snapshots that nobody reads."""
    needed: int
    """What the log must leave for snapshots, besides the newest one."""

    @property
    def headroom(self) -> int:
        """The least space for the log that is written while the next snapshot is taken."""
        return self.next_snapshot // HEADROOM_SHARE


class DiskSpace:
    """The snapshots on disk, and the space that is left beside them."""

    def __init__(self, node: NodeContext, setup: SnapshotSetup, sizing: Sizing) -> None:
        self._node = node
        self._catalog = setup.opened.catalog
        self._runner = setup.runner
        self.sizing = sizing
        self._stored = self._catalog.sizes()
        self._in_use: Mapping[Index, int] = {}
        self._closing: dict[Index, int] = {}
        """The older snapshots that are no longer in use, until the worker has closed them."""
        self._released: Index = 0
        self._jobs = 0
        self._rest_ticks = 0
        self.on_damaged: Callable[[Index], None] = lambda _: None
        """Is called when the newest snapshot turns out to be damaged."""

    @property
    def is_freeing(self) -> bool:
        """Whether files are being removed."""
        return self._jobs > 0 or bool(self._closing) or self._node.storage.is_releasing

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
    def has_older_in_use(self) -> bool:
        """Whether the end of a transfer will free space."""
        return any(map(self._is_older, self._in_use))

    @property
    def has_closed_segment(self) -> bool:
        """Whether the log has a file that another snapshot would free."""
        return self._node.storage.size_bytes > self.sizing.segment_bytes

    def measure(self, state_bytes: int, begun: UnfinishedFile | None) -> Space:
        """Return the space that is left: the lesser of what the settings and the device allow.

        Args:
            state_bytes: the size of a snapshot that contains the whole log.
            begun: the snapshot that is being taken or received.
        """
        storage = self._node.storage
        usage = self._usage(state_bytes, begun)
        free = self._quota_left(usage)
        # A leader may send a larger snapshot than this node would take.
        reserved = usage.needed if begun else max(usage.needed, self.sizing.snapshot_bytes)
        room = free + usage.reclaimable - reserved

        device_free = self._device_left()
        next_fits = self.can_shrink or storage.free_bytes + usage.written >= usage.next_snapshot
        # Writes wait for the file system only if a removal or a snapshot can end their wait.
        if self.can_shrink or (next_fits and self.has_closed_segment):
            free = min(free, device_free)
            room = min(room, device_free + usage.reclaimable - usage.needed)

        # With only one segment of log, the file system must hold two snapshots and the headroom.
        capacity = device_free + usage.total - min(storage.size_bytes, self.sizing.segment_bytes)
        is_short = not next_fits or capacity < 2 * usage.next_snapshot + usage.headroom

        # An entry can leave as much unused at the end of a segment as it takes in the next one.
        queued_log = 2 * storage.queued_bytes
        queued_snapshot = begun.submitted_bytes - begun.written_bytes if begun else 0
        return Space(free - queued_log - queued_snapshot, room - queued_log, is_short)

    def _usage(self, state_bytes: int, begun: UnfinishedFile | None) -> _Usage:
        in_use = {**self._closing, **self._in_use}
        files = {**self._stored, **in_use}
        newest = max(self._stored, default=0)
        newest_bytes = files.get(newest, 0)
        older = sum(size for index, size in files.items() if index < newest and index not in in_use)
        if begun is None:
            next_bytes = state_bytes
            written = 0
            needed = state_bytes
        else:
            next_bytes = begun.size_bytes
            written = begun.written_bytes
            # The snapshot after this one gets the space of the newest, which may be too little.
            needed = next_bytes + max(0, state_bytes - newest_bytes)
        return _Usage(
            total=sum(files.values()) + written + self._node.storage.size_bytes,
            newest_snapshot=newest_bytes,
            next_snapshot=next_bytes,
            written=written,
            reclaimable=older + written,
            needed=needed,
        )

    def _quota_left(self, usage: _Usage) -> int:
        """Return how many more bytes the settings allow."""
        sizing = self.sizing
        # The present segment and the next one have their full size. One more entry may be accepted.
        margin = 2 * sizing.segment_bytes + 2 * sizing.request_bytes
        # The data exceeds the settings of this node if they were lowered, or the leader's differ.
        # It can shrink only by a snapshot, so the quota never falls below what that needs.
        snapshots = usage.newest_snapshot + max(usage.next_snapshot, sizing.snapshot_bytes)
        minimum = snapshots + usage.headroom + sizing.segment_bytes + margin
        return max(sizing.disk_bytes, minimum) - margin - usage.total

    def _device_left(self) -> int:
        """Return the free bytes of the file system, less one more segment and one more entry."""
        sizing = self.sizing
        entry_bytes = min(sizing.request_bytes, sizing.segment_bytes)
        return self._node.storage.free_bytes - sizing.segment_bytes - 2 * entry_bytes

    def on_tick(self, ticks: int) -> None:
        """Count the ticks since the last call."""
        self._rest_ticks = max(0, self._rest_ticks - ticks)

    def count(self, stored: StoredSnapshot) -> None:
        """Count a new snapshot."""
        self._stored[stored.meta.last_included_index] = stored.size_bytes

    def forget(self, index: Index) -> None:
        """Stop counting a snapshot that was set aside or deleted."""
        self._stored.pop(index, None)
        self._rest_ticks = 0

    def count_in_use(self, in_use: Mapping[Index, int]) -> None:
        """Count the snapshots that are being sent, which take space even after they are removed."""
        for index, size_bytes in self._in_use.items():
            if index not in in_use and self._is_older(index):
                self._closing[index] = size_bytes
                # Jobs run in order, so this job ends after the job that closes the file.
                self._runner.submit(lambda: None, partial(self._on_closed, index))
        self._in_use = in_use

    def _on_closed(self, index: Index, _: object) -> None:
        self._closing.pop(index, None)

    def _is_older(self, index: Index) -> bool:
        return index < max(self._stored, default=0)

    def on_stored(self, stored: StoredSnapshot) -> None:
        """Count the snapshot that the state rests on, and remove surplus snapshots."""
        self.count(stored)
        self._retain(self.sizing.snapshots_kept, verify=False)

    def free_oldest(self) -> None:
        """Remove the oldest snapshot with its log, or the log before the only one."""
        kept = max(1, len(self._stored) - 1)
        self._retain(kept, verify=kept == 1 and self.sizing.snapshots_kept > 1)

    def _retain(self, kept: int, *, verify: bool) -> None:
        def retain() -> tuple[Index, dict[Index, int]]:
            if verify and (damaged := self._catalog.find().damaged):
                raise damaged[0]  # The older files are all that is left.
            return self._catalog.retain(kept), self._catalog.sizes()

        self._jobs += 1
        self._runner.submit(retain, self._on_retained)

    def _on_retained(self, outcome: tuple[Index, dict[Index, int]] | RaftCacheError) -> None:
        self._jobs -= 1
        if isinstance(outcome, RaftCacheError):
            self._rest_ticks = RETRY_TICKS
            self._node.publish("snapshot_failed", reason=str(outcome))
            if isinstance(outcome, CorruptRecord):
                self.on_damaged(max(self._stored, default=0))
            return
        index, self._stored = outcome
        if index > 0:
            self._released = index
            self._node.storage.release(index)
