"""Notices that the directory of a running node has lost its state, and stores the state again.

Until a start would find everything, the node acknowledges no entry and no vote (Figure 2,
persistent state). It first copies its open segment to the path, which is enough after a move. If
more is lost, it takes a snapshot, and writes a new log from memory.

The node must not disturb a user who moves files. So it waits until the directory has stopped
changing, and it creates a missing or emptied directory only when it is asked to save its state.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from raftcache.alarms import log_deleted
from raftcache.errors import DiskFailed, RaftCacheError, StateLost, StorageError
from raftcache.node.context import NodeContext
from raftcache.node.interfaces import OpenedState
from raftcache.node.scheduler import LOG_TIMERS, Task
from raftcache.raft.types import Entry, HardState, Index, Term
from raftcache.storage.advice import with_absolute_paths
from raftcache.storage.files import FileStatus, file_sizes, join
from raftcache.storage.identity import IDENTITY_NAME
from raftcache.storage.snapshot_file import StoredSnapshot
from raftcache.storage.wal import Wal

from .repair import FileRepair
from .take import Snapshots, position_of

FILE_CHECK_MS = 2_000
"""How often the node looks at all its files."""
REPAIR_MS = 200
"""The time between two steps of a repair, for which the directory must not change."""


@dataclass(slots=True)
class _Check:
    """A look at the directory, which the thread of the log completes."""

    snapshot: StoredSnapshot | None
    waiting: list[Callable[[RaftCacheError | None], None]]
    """The callers of ``save`` before the check began."""
    repairs: bool
    log: tuple[HardState, tuple[Index, Term], list[Entry]] | None
    """The log after ``snapshot``, if memory has it."""
    lost_files: list[str] = field(default_factory=list)
    snapshot_file: FileStatus | None = None
    error: OSError | StorageError | None = None
    is_detached: bool = False
    is_done: bool = False


class LogRepair:
    """Checks and repairs the directory of one node."""

    def __init__(
        self, node: NodeContext, opened: OpenedState, snapshots: Snapshots, repair: FileRepair
    ) -> None:
        self._node = node
        self._opened = opened
        self._snapshots = snapshots
        self._snapshot_repair = repair
        self._check: _Check | None = None
        self._checked_ms = 0
        self._waiting: list[Callable[[RaftCacheError | None], None]] = []
        self._sizes: dict[str, int] | None = None
        """The files at the previous step of the repair. Only the thread of the log uses them."""
        self._failure = ""

    @property
    def has_failed(self) -> bool:
        """Whether files are lost, and can't be stored again."""
        return bool(self._node.lost_files and (self._failure or self._node.is_cluster_deleted))

    def is_directory_missing(self) -> bool:
        """Look for the identity now, because the regular check may be seconds away."""
        opened = self._opened
        path = join(opened.directory, IDENTITY_NAME)
        return opened.wal is not None and opened.files.status(path) is None

    def alarms(self) -> list[str]:
        """Return an alarm until the directory is complete again."""
        node = self._node
        if not node.lost_files:
            return []
        alarm = log_deleted(
            node.lost_files, self._failure, is_cluster_deleted=node.is_cluster_deleted
        )
        return [with_absolute_paths(alarm, self._opened.directory)]

    def save(self, done: Callable[[RaftCacheError | None], None]) -> None:
        """Check the files now, and repair them; ``done`` gets None once they are complete."""
        if self._opened.wal is None:
            done(None)
            return
        self._waiting.append(done)
        self.advance()

    def check_if_due(self) -> None:
        """Begin the regular check."""
        node = self._node
        if node.now_ms >= max(node.started_ms, self._checked_ms) + FILE_CHECK_MS:
            self._begin_check()

    def advance(self) -> None:
        """Take the result of a check, and begin the next step. Call it at ticks and after jobs."""
        node = self._node
        if self._check is not None and self._check.is_done:
            check, self._check = self._check, None
            self._on_checked(check)
        if node.lost_files:
            node.scheduler.wake_at_tick(Task.SNAPSHOT_TIMERS)
            if node.now_ms >= self._checked_ms + REPAIR_MS:
                self._begin_check()
        elif self._waiting or node.storage.is_detached:
            self._begin_check()

    def _begin_check(self) -> None:
        if self._check is None and self._opened.wal is not None:
            repairs = bool(self._node.lost_files)
            log = self._log_to_store() if repairs else None
            self._check = _Check(self._snapshots.newest, self._waiting, repairs, log)
            self._waiting = []
            self._node.storage.run(partial(self._run_check, self._opened.wal, self._check))

    def _log_to_store(self) -> tuple[HardState, tuple[Index, Term], list[Entry]] | None:
        """Return the log for a repair. Entries that a start has left on disk may be overwritten."""
        try:
            return self._log_in_memory()
        except DiskFailed:
            # Stop only after `Wal.reattach`, which keeps the next start from using an older log.
            if self._node.storage.is_detached:
                return None
            raise

    def _log_in_memory(self) -> tuple[HardState, tuple[Index, Term], list[Entry]] | None:
        """Return the state that the submitted batches lead to, from the newest snapshot on."""
        state = self._node.raft.state
        log, newest = state.log, self._snapshots.newest
        base = (0, 0) if newest is None else position_of(newest.meta)
        if state.needs_snapshot:
            base = (log.base_index, log.base_term)
        is_submitted = log.first_unsaved > log.last_index and state.new_base is None
        if not is_submitted or base[0] < log.base_index:
            return None
        entries = [log.entry(index) for index in range(base[0] + 1, log.last_index + 1)]
        return state.hard_state, base, entries

    def _run_check(self, wal: Wal, check: _Check) -> None:
        """Look at the files, and repair what can be repaired now, in the thread of the log."""
        files, snapshot = self._opened.files, check.snapshot
        try:
            found = check.snapshot_file = files.status(snapshot.path) if snapshot else None
            check.lost_files = wal.lost_files()
            before = self._sizes
            self._sizes = file_sizes(files, self._opened.directory) if check.lost_files else None
            if check.repairs and check.lost_files and self._sizes == before:
                wal.reattach(may_create=bool(check.waiting))
                has_base = not snapshot or (found and found.size == snapshot.size_bytes)
                if check.log is not None and has_base and wal.lost_files():
                    wal.rewrite(*check.log)
                check.lost_files = wal.lost_files()
        except (OSError, StorageError) as error:
            check.error = error
        check.is_detached = wal.is_detached
        check.is_done = True

    def _on_checked(self, check: _Check) -> None:
        node = self._node
        self._checked_ms = node.now_ms
        lost, failure = check.lost_files, _explain(check.error)
        if check.is_detached:
            self._snapshots.on_detached()
        else:
            has_snapshot = self._snapshot_repair.on_checked(check.snapshot, check.snapshot_file)
            if not has_snapshot and (check.repairs or check.waiting):
                lost = lost or [f"the snapshot in {self._opened.directory}"]
            if lost and check.repairs and (check.log is None or not has_snapshot):
                failure = failure or self._take_snapshot()
        if lost or (check.repairs and check.error):
            node.lost_files = node.lost_files or lost
            node.scheduler.wake_at_tick(*LOG_TIMERS)
            self._failure = failure or self._failure
            if not failure:
                self._waiting += check.waiting
                return
        elif check.repairs:
            node.lost_files, self._failure = [], ""
            node.storage.run(lambda: None)  # The loop then sends what has waited for the disk.
        for done in check.waiting:
            done(RaftCacheError(self.alarms()[0]) if node.lost_files else None)

    def _take_snapshot(self) -> str:
        """Take a snapshot at full speed; return why the previous attempt has failed, only once."""
        snapshots = self._snapshots
        failure, snapshots.failure = snapshots.failure, ""
        snapshots.begin_if_rested(is_needed=True)
        if snapshots.taking is not None:
            snapshots.taking.throttle.is_disabled = True
        return failure


def _explain(error: OSError | StorageError | None) -> str:
    """Return why a repair has failed. It is no failure that it waits for a missing directory."""
    if isinstance(error, OSError):
        return ": ".join(filter(None, (error.filename, error.strerror)))
    return "" if error is None or isinstance(error, StateLost) else str(error)
