"""Where the snapshots of a node are stored, when they are taken, and how far that is."""

from collections.abc import Callable
from typing import Protocol, TypeVar

import msgspec

from raftcache.errors import RaftCacheError
from raftcache.node.interfaces import OpenedState
from raftcache.storage.snapshot_file import BLOCK_BYTES

_T = TypeVar("_T")


class JobRunner(Protocol):
    """Runs file operations elsewhere: a ``Worker`` in a process, the scheduler in a simulation."""

    def submit(self, job: Callable[[], _T], done: Callable[[_T | RaftCacheError], None]) -> None:
        """Run ``job``; ``done`` receives its result, or the RaftCacheError that it raised."""


class SnapshotSizes(msgspec.Struct, frozen=True, kw_only=True):
    """The sizes of the parts of a snapshot, and of the log that stays in memory."""

    slice_bytes: int = 16 * 1024
    """A slice, which one turn of the loop reads; more while much is written (``in_progress``)."""
    pace_bytes_min: int = 32 * 1024
    """What one tick reads even if that delays requests (``in_progress``)."""
    pace_bytes: int = 4 * 1024 * 1024
    """What one tick reads at most, unless writes wait for the snapshot."""
    block_bytes: int = BLOCK_BYTES
    """The part of the file that one job of the worker thread writes."""
    chunk_bytes: int = 64 * 1024
    """The part of a file in one message to a follower, and that it restores in one turn."""
    applied_bytes: int = 8 * 1024 * 1024
    """Applied entries that stay in memory even if all followers have them."""
    tail_bytes: int = 4 * 1024 * 1024
    """Entries after a snapshot that stay in memory for followers that are a little behind."""
    held_bytes: int = 64 * 1024 * 1024
    """The maximum that stays in memory for a follower that receives a snapshot, unless the snapshot
    is larger."""
    replay_seconds: float = 3.0
    """After this much time spent applying, a snapshot of little data is due (``when_due``)."""


class SnapshotSetup(msgspec.Struct, frozen=True):
    """Where snapshots are stored and when they are taken."""

    opened: OpenedState
    runner: JobRunner
    log_bytes: int
    """A snapshot is taken after about this many bytes of log, or after half the size of the last
    snapshot if that is more. Each node draws its own value."""
    kept: int
    """How many snapshots stay on disk, if there is room. The log reaches back to the oldest."""
    sizes: SnapshotSizes = SnapshotSizes()
    quick_start: bool = False
    """Whether to keep the replay short, however much that writes (``when_due``)."""
    release_memory: Callable[[int], None] | None = None
    """A ``MemoryRelease``, which runs as a job; None: that is not necessary."""
