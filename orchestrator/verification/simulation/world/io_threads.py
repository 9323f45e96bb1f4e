"""The threads of a node that use its disk, without threads: writes and jobs take virtual time.

They replace ``raftcache.storage.wal_writer.WalWriter`` and ``raftcache.node.file_worker.Worker``.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any, Protocol, TypeVar

from raftcache.errors import DiskFailed, RaftCacheError
from raftcache.raft.types import Index
from raftcache.storage.wal import Wal, WalBatch
from raftcache.storage.wal_writer import GROUP_BYTES_MAX

from ..profile import CALM, Profile

RETRY_US = 1_000_000
"""How often to check whether a full disk has space again."""
SLOW_FACTOR = 100
_T = TypeVar("_T")


class Owner(Protocol):
    """The process that a thread belongs to."""

    random: Random
    profile: Profile

    def on_disk(self) -> None:
        """Called when a thread has a result."""

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Run a step later, unless the process has ended. If it is paused, the step waits."""

    def point(self, name: str, detail: Any = None) -> None:
        """Called at each point at which the process may crash."""


class _IoThread:
    def __init__(self, owner: Owner) -> None:
        self.paused = False
        """True: the disk hangs; nothing is finished until :meth:`resume`."""
        self._owner = owner
        self.profile = owner.profile
        self._busy = False

    def resume(self) -> None:
        """Continue after a pause."""
        self.paused = False
        self._start_soon()

    def _start_soon(self) -> None:
        raise NotImplementedError


class SimulatedWriter(_IoThread):
    """Implements ``raftcache.node.interfaces.Storage``, with the same group commit.

    Batches that arrive while the disk is busy become one frame with one sync. The log below it is
    the product's.

    Args:
        wal: the open log.
        on_durable: called with batches that have just become durable.
    """

    def __init__(
        self, wal: Wal, owner: Owner, on_durable: Callable[[list[WalBatch]], None]
    ) -> None:
        super().__init__(owner)
        self.persisted = 0
        self.queued_bytes = 0
        self.ms_since_sync = float("inf")  # All syncs of a simulated write end together.
        self.has_room = wal.has_room
        self.size_bytes = wal.size_bytes
        self.failure: DiskFailed | None = None
        self.wal = wal
        self.overwrites = False
        """The present write replaces entries that were written before."""
        self._on_durable = on_durable
        self._waiting: list[tuple[WalBatch, int]] = []
        self._writing: list[WalBatch] = []
        self._finish: Callable[[], None] | None = None
        """Ends the present write."""
        self._submitted = 0
        self._jobs: deque[tuple[int, Callable[[], None]]] = deque()
        """Each job, with the ticket after which it runs."""
        self._release_index: Index | None = None
        if not self.has_room:
            self._after(RETRY_US, self._retry)

    @property
    def free_bytes(self) -> int:
        """How much the disk has left."""
        return self.wal.free_bytes()

    @property
    def is_detached(self) -> bool:
        """Whether the open segment is no longer the file at its path."""
        return self.wal.is_detached

    @property
    def is_releasing(self) -> bool:
        """Whether segments wait to be freed."""
        return self._release_index is not None

    @property
    def restart_under_way(self) -> Index:
        """The index after which the log restarts by a write that is not synced yet; 0: none.

        A process that starts after a kill reads this write from the page cache.
        """
        return max((batch.base[0] for batch in self._writing if batch.base is not None), default=0)

    @property
    def first_unsynced(self) -> Index:
        """The first entry that is not synced yet; 0: none."""
        batches = [*self._writing, *(batch for batch, _ in self._waiting)]
        return min((batch.entries[0].index for batch in batches if batch.entries), default=0)

    def submit(self, batch: WalBatch) -> int:
        """Add a batch; its ticket is 1, 2, 3 and so on."""
        size = sum(len(entry.data) for entry in batch.entries)
        self._submitted += 1
        self.queued_bytes += size
        self._waiting.append((batch, size))
        self._start_soon()
        return self._submitted

    def run(self, job: Callable[[], None]) -> None:
        """Run a job that uses the log, after the submitted batches."""
        self._jobs.append((self._submitted, job))
        self._start_soon()

    def release(self, index: Index) -> None:
        """Free segments with entries up to ``index`` only, after the submitted batches."""
        self._release_index = index
        self._free_soon()

    def close(self, *, clean: bool) -> None:
        """Write all queued batches and run the jobs between them at once, and close the log."""
        if clean and self.failure is None:
            self.wal.sync()
            self._on_durable(self._writing)
            while self._jobs:
                ticket, job = self._jobs.popleft()
                self._write_up_to(ticket)
                job()
            self._write_up_to(self._submitted)
        self._waiting = []
        self._writing = []
        self.wal.close(clean=clean)

    def _write_up_to(self, ticket: int) -> None:
        count = max(0, len(self._waiting) - (self._submitted - ticket))
        if batches := [batch for batch, _ in self._waiting[:count]]:
            del self._waiting[:count]
            self.wal.write(batches)
            self.wal.sync()
            self._on_durable(batches)

    def end_faults(self) -> None:
        """Be fast from now on, for the present write too."""
        self.profile = CALM
        self.resume()
        if self._finish is not None:
            self._finish_after(1)

    def _after(self, delay_us: int, action: Callable[[], None]) -> None:
        """Run a step later. A failure of the disk is reported to the process."""

        def act() -> None:
            try:
                action()
            except DiskFailed as failure:
                self.failure = failure
                self._owner.on_disk()

        self._owner.after(delay_us, act)

    def _start_soon(self) -> None:
        if (self._waiting or self._jobs) and not self._busy and not self.paused:
            self._busy = True
            self._after(1, self._start)

    def _is_job_next(self, ticket: int) -> bool:
        return bool(self._jobs) and self._jobs[0][0] == ticket

    def _start(self) -> None:
        if self._is_job_next(self.persisted):
            _, job = self._jobs.popleft()
            job()
            self._end_step()
            return
        group: list[WalBatch] = []
        size = 0
        while self._waiting and size < GROUP_BYTES_MAX:
            batch, batch_bytes = self._waiting.pop(0)
            group.append(batch)
            size += batch_bytes
            if self._is_job_next(self.persisted + len(group)):
                break
        self._writing = group
        self.overwrites = _overwrites(group, self.wal.last_index)
        self._owner.point("write", group)
        self.wal.write(group)
        duration_us = self._owner.random.randint(*self.profile.disk_us)
        if self._owner.random.randrange(1000) < self.profile.slow_disk:
            duration_us *= SLOW_FACTOR
        self._finish = lambda: self._sync(group, size)
        self._finish_after(duration_us)

    def _finish_after(self, delay_us: int) -> None:
        """End the present write after this time, unless it has ended by then."""
        finish = self._finish

        def end() -> None:
            if finish is not None and finish is self._finish:
                finish()

        self._after(delay_us, end)

    def _sync(self, group: list[WalBatch], size: int) -> None:
        if self.paused:
            self._finish_after(1_000)
            return
        self._finish = None
        self._owner.point("sync", group)
        self.wal.sync()
        self._writing = []
        self._on_durable(group)
        self.persisted += len(group)
        self.queued_bytes -= size
        self.size_bytes = self.wal.size_bytes
        self._owner.point("synced", group)
        self._end_step()

    def _end_step(self) -> None:
        self._owner.on_disk()
        self._prepare()
        self._busy = False
        self._start_soon()
        self._free_soon()

    def _free_soon(self) -> None:
        if self._release_index is not None:
            self._after(1, self._free)

    def _free(self) -> None:
        """Free one segment, unless a batch waits."""
        if self._busy or self._waiting or self._release_index is None:
            return
        more = self.wal.release(self._release_index)
        self.size_bytes = self.wal.size_bytes
        if not more:
            self._release_index = None
        self._free_soon()

    def _prepare(self) -> None:
        self.wal.prepare()
        if self.has_room != self.wal.has_room:
            self.has_room = self.wal.has_room
            self._owner.on_disk()
            if not self.has_room:
                self._after(RETRY_US, self._retry)

    def _retry(self) -> None:
        if not self._busy:
            self._prepare()
        if self._busy or not self.has_room:
            self._after(RETRY_US, self._retry)


def _overwrites(group: list[WalBatch], last_index: Index) -> bool:
    for batch in group:
        if batch.base is not None:
            last_index = batch.base[0]
        if batch.entries:
            if batch.entries[0].index <= last_index:
                return True
            last_index = batch.entries[-1].index
    return False


class SimulatedWorker(_IoThread):
    """Implements ``raftcache.node.snapshots.setup.JobRunner``: one job at a time, in order.

    Results wait until the loop takes them. The process may crash before and after each job, and
    before each change to a file.
    """

    def __init__(self, owner: Owner) -> None:
        super().__init__(owner)
        self._jobs: deque[Callable[[], Callable[[], None]]] = deque()
        self._results: deque[Callable[[], None]] = deque()

    def submit(self, job: Callable[[], _T], done: Callable[[_T | RaftCacheError], None]) -> None:
        """Run ``job`` later; ``done`` gets its result in a later turn."""

        def run() -> Callable[[], None]:
            try:
                result: _T | RaftCacheError = job()
            except RaftCacheError as error:
                result = error
            return lambda: done(result)

        self._jobs.append(run)
        self._start_soon()

    def deliver(self) -> None:
        """Deliver the available results."""
        while self._results:
            self._results.popleft()()

    def _start_soon(self) -> None:
        if self._jobs and not self._busy and not self.paused:
            self._busy = True
            self._owner.after(self._owner.random.randint(*self.profile.job_us), self._run)

    def _run(self) -> None:
        self._busy = False
        if self.paused:
            return
        self._owner.point("job")
        self._results.append(self._jobs.popleft()())
        self._owner.point("job done")
        self._owner.on_disk()
        self._start_soon()
