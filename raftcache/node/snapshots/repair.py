"""Replaces a snapshot of a running node that is damaged or deleted.

Whoever fails to read a snapshot lets the node verify it. A damaged file is set aside, and the node
writes a new snapshot from its memory. A regular look at the directory (``log_repair``) finds a
snapshot that was deleted while nobody read it.

The worker's results arrive in the order of its jobs. So a result is never older than a snapshot
that has been taken meanwhile.
"""

from collections.abc import Callable
from functools import partial

from raftcache.errors import CorruptRecord, RaftCacheError
from raftcache.node.context import NodeContext
from raftcache.raft.types import Index
from raftcache.storage.files import FileStatus
from raftcache.storage.snapshot_file import StoredSnapshot

from .setup import SnapshotSetup
from .take import Snapshots


class FileRepair:
    """Checks the snapshots of a node. ``forget`` ends every use of the snapshot with an index."""

    def __init__(
        self,
        node: NodeContext,
        setup: SnapshotSetup,
        snapshots: Snapshots,
        forget: Callable[[Index], None],
    ) -> None:
        self._node = node
        self._opened = setup.opened
        self._runner = setup.runner
        self._snapshots = snapshots
        self._forget = forget
        self._verifying: dict[Index, list[Callable[[], None]]] = {}
        """For each snapshot that is being verified, the calls that wait for the result."""
        self._has_lost_snapshot = False

    @property
    def is_verifying(self) -> bool:
        """Whether a snapshot is in doubt."""
        return bool(self._verifying)

    def verify(self, index: Index, then: Callable[[], None] = lambda: None) -> None:
        """Read the snapshot that ends with this entry, and begin its repair if it needs one."""
        if index not in self._verifying:
            self._verifying[index] = []
            job = partial(self._opened.catalog.verify, index)
            self._runner.submit(job, partial(self._on_verified, index))
        self._verifying[index].append(then)

    def on_checked(self, checked: StoredSnapshot | None, found: FileStatus | None) -> bool:
        """Take what was found at the path of a snapshot; return whether none has to be replaced."""
        snapshots = self._snapshots
        newest = snapshots.newest
        if self._node.raft.state.apply_paused:
            return True  # Memory does not have the data.
        if newest is None:
            if self._has_lost_snapshot:
                snapshots.begin_if_rested()  # The repair has failed, or could not begin.
            return not self._has_lost_snapshot
        if newest is not checked or (found is not None and found.size == newest.size_bytes):
            return True
        if found is None:
            self._on_lost(snapshots.newest_index, newest.path, f"{newest.path} was deleted")
        else:
            self.verify(snapshots.newest_index)
        return False

    def _on_verified(self, index: Index, found: StoredSnapshot | RaftCacheError | None) -> None:
        snapshots = self._snapshots
        newest = snapshots.newest if snapshots.newest_index == index else None
        if isinstance(found, CorruptRecord):
            self._on_lost(index, found.path, str(found))
        elif newest is not None and found is None:
            # While it loads a leader's snapshot, the node itself may delete its older snapshot.
            if not self._node.raft.state.apply_paused:
                self._on_lost(index, newest.path, f"{newest.path} was deleted")
        elif newest is not None and isinstance(found, StoredSnapshot):
            snapshots.newest = found  # A leader's file of the same name may have replaced it.
        for then in self._verifying.pop(index):
            then()

    def _on_lost(self, index: Index, path: str, reason: str) -> None:
        self._node.publish("snapshot_damaged", path=path, reason=reason)
        self._forget(index)
        if self._snapshots.newest_index == index:
            self._snapshots.newest = None
            self._has_lost_snapshot = True
        self._snapshots.begin_if_rested(is_needed=True)
