"""Does the work that Raft requests in a ``Ready``, in this order: persist, send, apply, reply.

A backlog of entries to apply must not delay heartbeats or acknowledgements. So messages are sent
before large entries are applied, and each turn applies entries only for a limited time
(``turn_budget``).

A vote or an acknowledgement is sent only after the state behind it is on disk. Likewise, the leader
counts itself towards a majority only for entries on its own disk (Figure 2; thesis §3.8, §10.2.1).
Only this file enforces these rules.
"""

from collections import deque
from collections.abc import Sequence

from raftcache.common.process.progress import REPORTED_BYTES, report_progress
from raftcache.raft.core import PersistMark, Ready
from raftcache.raft.lease import vote_delay_us
from raftcache.raft.log import data_bytes_of
from raftcache.raft.messages import Message
from raftcache.raft.replication import waits_for_own_disk
from raftcache.raft.types import Entry, EntryKind, Index
from raftcache.storage.wal import WalBatch

from .context import NodeContext
from .requests.router import RequestRouter
from .scheduler import LOG_TIMERS, Task
from .snapshots.coordinator import SnapshotCoordinator

LONG_BYTES = 16 * 1024
"""Committed entries of this size take longer to apply than messages take to send."""
TIMED_WRITES = 256
"""For how many of the latest writes the driver knows when they were submitted."""


class RaftDriver:
    """Connects the Raft core, which does no I/O, to the log storage, the peers and the store."""

    def __init__(
        self, node: NodeContext, router: RequestRouter, snapshots: SnapshotCoordinator
    ) -> None:
        self._node = node
        self._raft = node.raft
        self._scheduler = node.scheduler
        self._storage = node.storage
        self._outbox = node.outbox
        self._router = router
        self._snapshots = snapshots.snapshots
        self._last_ticket = 0
        self._progress_tick = 0
        """The tick at which the disk has last finished a write, or entries began to wait for it."""
        self.applied_bytes = 0
        """The size of all entries that this process has applied."""
        self._ready: Ready | None = None
        """The ``Ready`` that :meth:`run` has started and :meth:`apply` will complete."""
        self._unpersisted: deque[tuple[int, PersistMark | None, list[Message]]] = deque()
        self._submitted: deque[tuple[Index, int]] = deque(maxlen=TIMED_WRITES)
        """The last index and the time of each recent write with entries."""

    @property
    def awaits_disk(self) -> bool:
        """Whether something was handed to the disk and is not durable yet."""
        return self._last_ticket > self._storage.persisted

    @property
    def write_ticks(self) -> int:
        """How many ticks have passed while a write has waited without progress."""
        if not self._unpersisted or self._unpersisted[0][0] <= self._storage.persisted:
            return 0
        return self._scheduler.ticks - self._progress_tick

    def age_ms(self, index: Index) -> float:
        """Return the age of the newest write that ends at or before ``index``; infinite if unknown.

        A leader sends entries when it submits them. So a follower that has stored ``index`` has
        needed at most this long for a write.
        """
        times = (at_ms for last, at_ms in reversed(self._submitted) if last <= index)
        return self._node.now_ms - next(times, float("-inf"))

    @property
    def wants_disk(self) -> bool:
        """Whether the log writer should wake the loop when its pending write is durable.

        A leader needs no wake-up while too few followers have stored the entry: it could not commit
        yet, and their acknowledgements will wake the loop anyway.
        """
        behind_disk = self._unpersisted
        state = self._raft.state
        if not behind_disk or not self._raft.is_leader:
            return bool(behind_disk)
        if state.hard_state != state.persisted_hard_state:
            return True
        return any(messages for _, _, messages in behind_disk) or waits_for_own_disk(state)

    def run(self, now_us: int) -> None:
        """Take Raft's next ``Ready``: queue its entries for the disk and its messages for peers.

        :meth:`apply` then handles its committed entries and its reads.
        """
        state = self._raft.state
        deferred_ticks = state.deferred_ticks
        ready = self._raft.ready(now_us)
        scheduler = self._scheduler
        scheduler.ready.discard(Task.REPLICATE)  # This `Ready` has all that was proposed.
        if (
            ready.committed
            or ready.reads_released
            or ready.reads_refused
            or self._router.reads.released
            or self._router.watches.is_awake
        ):
            self._ready = ready
            scheduler.wake(Task.APPLY)
        if state.room_bytes <= 0:
            scheduler.wake_at_tick(*LOG_TIMERS)
        if delay_us := vote_delay_us(state):
            scheduler.wake_at(Task.REPLICATE, self._node.now_ms + 1 + delay_us // 1_000)
        # (1) Persist. The write starts after the messages of this turn (``WalWriter.begin``):
        # a leader sends in parallel with its own write (§10.2.1). A batch survives as a whole or
        # not at all.
        if ready.mark is not None:
            if not self._unpersisted:
                self._progress_tick = scheduler.ticks - deferred_ticks
            batch = WalBatch(ready.hard_state, ready.entries, ready.base)
            self._last_ticket = self._storage.submit(batch)
            if ready.entries:
                self._submitted.append((ready.mark.last_index, self._node.now_ms))
        # (2) A leader sends entries without waiting for its own disk.
        if ready.messages:
            self._outbox.add_messages(ready.messages)
            self._node.replies.metrics.on_sent(ready.messages)
        # (3) Votes and acknowledgements wait for the disk, see on_persisted.
        self._hold_back(ready)
        # A log in memory is durable at once. Another turn is needed only if that decides something
        # on this node: a vote, or a commit of a single node.
        if ready.mark is not None and not self.awaits_disk:
            self.on_persisted()
            if ready.hard_state is not None or self._leads_alone:
                scheduler.wake(Task.REPLICATE)

    @property
    def must_send_first(self) -> bool:
        """Whether to send messages and start the disk write before applying committed entries.

        This is the case if the entries are so large that applying them would delay that output.
        """
        ready = self._ready
        if ready is None or not ready.committed:
            return False
        if ready.mark is None and not self._outbox.has_any:
            return False
        return data_bytes_of(ready.committed) >= LONG_BYTES

    def apply(self) -> None:
        """Apply committed entries, and answer the requests that have waited for them.

        If the turn runs out of time, the remaining entries come with the next ``Ready``. Reads wait
        for these entries.
        """
        ready, self._ready = self._ready, None
        if ready is None:
            return
        if ready.committed:
            self._apply_entries(ready.committed)
        for index, groups in ready.reads_released:
            self._router.reads.release(index, groups)
        for group in ready.reads_leased:
            self._node.counters.lease_reads += len(group.requests)
        if self._router.reads.released:
            self._router.reads.answer_released()
        if self._router.watches.is_awake:
            self._router.watches.on_turn()
        if ready.reads_refused:
            self._router.on_reads_refused(ready.reads_refused)

    def _apply_entries(self, entries: Sequence[Entry]) -> None:
        budget = self._node.budget
        store = self._node.store
        snapshots = self._snapshots
        taking = snapshots.taking
        if taking is not None and self._raft.is_leader and taking.delays_entries:
            self._raft.postpone(entries[0].index - 1)
            self._scheduler.wake(Task.REPLICATE)
            return
        budget.begin_with_cpu_time()
        for entry in entries:
            snapshots.on_applied(len(entry.data))
            self.applied_bytes += len(entry.data)
            if entry.kind is EntryKind.COMMANDS:
                self._router.writes.on_applied(entry, store.apply(entry.index, entry.data))
                if len(entry.data) > REPORTED_BYTES:
                    report_progress()
            else:
                begins_term = entry.kind is EntryKind.NOOP
                store.apply_empty(entry.index, begins_term=begins_term)
            if budget.is_used_up:
                self._raft.postpone(entry.index)
                break
        snapshots.on_work(budget.spent_seconds, budget.cpu_seconds())
        if self._raft.has_unapplied:
            self._scheduler.wake(Task.REPLICATE)
            self._scheduler.wake_at_tick(*LOG_TIMERS)

    def on_persisted(self) -> bool:
        """Tell Raft which writes are now durable, and queue the messages that waited for them.

        The messages keep their order. Return whether any write or message was released.
        """
        persisted = self._storage.persisted
        if self._node.has_lost_files:
            return False
        behind_disk = self._unpersisted
        count = len(behind_disk)
        while behind_disk and behind_disk[0][0] <= persisted:
            _, mark, messages = behind_disk.popleft()
            self._progress_tick = self._scheduler.ticks
            self._outbox.add_messages(messages)
            if mark is not None:
                self._raft.advance(mark)
        return len(behind_disk) < count

    @property
    def _leads_alone(self) -> bool:
        state = self._raft.state
        configuration = state.configuration
        only_voter = configuration.voters == (state.server_id,) and not configuration.is_joint
        return only_voter and self._raft.is_leader

    def _hold_back(self, ready: Ready) -> None:
        if ready.mark is not None or ready.after_persist:
            if self.awaits_disk or ready.mark is not None:
                self._unpersisted.append((self._last_ticket, ready.mark, ready.after_persist))
            elif not self._node.has_lost_files:  # That may last for days, and Raft repeats itself.
                self._outbox.add_messages(ready.after_persist)
