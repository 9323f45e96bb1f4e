"""Notices that files of a running node are damaged or deleted, and replaces a lost snapshot.

Whoever fails to read a snapshot lets the node verify it. A damaged file is set aside, and the node
writes a new snapshot from its memory. A regular look at the directory finds the files that were
deleted while nobody read them. The log can't be written again, so its loss raises an alarm.

The worker's results arrive in the order of its jobs. So a result is never older than a snapshot
that has been taken meanwhile.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raftcache.alarms import log_deleted
from raftcache.errors import CorruptRecord, RaftCacheError
from raftcache.node.context import NodeContext
from raftcache.raft.types import Index
from raftcache.storage.advice import how_to_begin_again, how_to_replace, with_absolute_paths
from raftcache.storage.files import file_size, join
from raftcache.storage.identity import IDENTITY_NAME
from raftcache.storage.snapshot_file import StoredSnapshot, explained

from .setup import SnapshotSetup
from .take import Snapshots

FILE_CHECK_MS = 2_000
"""How often the node looks at its directory."""


class _Listing(NamedTuple):
    """What the directory lacks and has."""

    lost_files: list[str]
    snapshot_sizes: dict[Index, int] | None
    """None: the directory was emptied. It must stay empty, so that the node can join again."""


class FileRepair:
    """Checks the files of one node. ``forget`` ends every use of the snapshot with an index."""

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
        self._lost_files: list[str] = []
        self._is_listing = False
        self._listed_ms = 0

    @property
    def is_verifying(self) -> bool:
        """Whether a snapshot is in doubt."""
        return bool(self._verifying)

    def alarms(self) -> list[str]:
        """Return an alarm if the identity or a part of the log was missing at the last check."""
        if not self._lost_files:
            return []
        node = self._node
        directory = self._opened.directory
        if node.raft.state.configuration.voters == (node.server_id,):
            advice = f"Then stop the cluster, and {how_to_begin_again(directory)}"
        else:
            advice = f"Then stop the node. {how_to_replace(directory, node.info.node_id)}"
        return [with_absolute_paths(log_deleted(self._lost_files, advice), directory)]

    def verify(self, index: Index, then: Callable[[], None] = lambda: None) -> None:
        """Read the snapshot that ends with this entry, and begin its repair if it needs one."""
        if index not in self._verifying:
            self._verifying[index] = []
            job = partial(self._opened.catalog.verify, index)
            self._runner.submit(job, partial(self._on_verified, index))
        self._verifying[index].append(then)

    def check_if_due(self) -> None:
        """Look for deleted and truncated files, without reading any file."""
        node = self._node
        is_due = node.now_ms >= max(node.started_ms, self._listed_ms) + FILE_CHECK_MS
        if is_due and not self._is_listing and self._opened.wal is not None:
            self._is_listing = True
            self._listed_ms = node.now_ms
            self._runner.submit(self._list_files, self._on_listed)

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

    def _list_files(self) -> _Listing:
        """Read the directory, in the worker thread."""
        opened = self._opened
        assert opened.wal is not None, "a node without a disk has nothing to check"
        with explained("read", opened.directory):
            lost = opened.wal.lost_segments()
            identity = join(opened.directory, IDENTITY_NAME)
            if not file_size(opened.files, identity):
                return _Listing([*lost, identity], None)
        return _Listing(lost, opened.catalog.sizes())

    def _on_listed(self, listing: _Listing | RaftCacheError) -> None:
        self._is_listing = False
        if isinstance(listing, RaftCacheError):
            return  # For example, no file descriptor was free. The next check may succeed.
        self._lost_files, sizes = listing
        snapshots = self._snapshots
        if sizes is None:
            return
        if snapshots.newest is not None:
            if sizes.get(snapshots.newest_index) != snapshots.newest.size_bytes:
                self.verify(snapshots.newest_index)
        elif self._has_lost_snapshot:
            snapshots.begin_if_rested()  # The repair has failed, or could not begin.
