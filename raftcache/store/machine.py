"""The replicated state machine: applies committed log entries and answers queries (§2, §5.3).

- A command that fails returns a :class:`Failure` and changes nothing. An exception means a defect
  or damaged data: the server must stop before it replies.
- Limits restrict results and how much history can be read, never the state. So servers with
  different limits still agree.
- Time comes from the stamps of the entries and never goes back. Applying an entry first removes
  the keys and sessions that are due, so all servers remove them at the same place in the log.
"""

from collections import deque
from collections.abc import Callable, Mapping
from itertools import takewhile
from typing import Final

from raftcache.common.process.progress import with_progress
from raftcache.errors import RaftCacheError
from raftcache.operations import PINNED_SUFFIX

from .apply import (
    elements,
    exactly_once,
    flushes,
    job_claims,
    large_transactions,
    reads,
    transactions,
    writes,
)
from .apply.context import AccessStats, ExecutionContext, Handler, StoreLimits, empty_keyspace
from .apply.database_locks import refusal_by_lock
from .apply.dry_run import Effect, dry_run
from .apply.exactly_once import expire_sessions
from .apply.overdue_keys import expire_used_keys
from .apply.transactions import DELETED_MAX
from .apply.watch_events import EventFeed
from .model.commands import (
    COMMAND_VERSION,
    READS,
    Batch,
    CheckDigest,
    Compact,
    Evict,
    EvictByPolicy,
    Group,
    Part,
    Query,
    RaiseVersion,
    RecordBackup,
    RejectedOperation,
    ReservingStep,
    ResizeHistory,
    SkipTime,
    UnknownCommands,
    decode_entry,
)
from .model.records import Record
from .model.results import BackupResult, CompactResult, ExpireResult, Failure, Result, SingleResult
from .snapshots.writer import SnapshotRun, snapshot_bytes_of
from .state.history import TIMES_VERSION
from .state.keyspace import Keyspace, are_plain
from .state.served_times import ServedTimes

EXPIRED_MAX: Final = 1_000
"""How many keys one entry expires, which bounds its duration; part of command version 2."""
FREED_MAX: Final = 500
"""How many flushed keys an entry without commands frees; part of command version 7."""

_EVICTIONS: Final = frozenset({Evict, EvictByPolicy})
_DONE: Final = ExpireResult(found=True)
"""The result of the servers' own commands, which nobody reads."""


class StateDiverged(RaftCacheError):  # noqa: N818 - as its siblings in errors.py are named
    """This server's state differs from that of the majority at the same index: it must stop."""


class StateMachine:
    """The state that results from the log entries applied so far.

    ``last_applied`` is the index of the last entry that was applied (Figure 2); 0: none.
    ``latest_time_ms`` is the latest cluster time that the server knows. Reads count the remaining
    time to live of a key from it; nothing else depends on it.
    """

    def __init__(self, limits: StoreLimits | None = None, keyspace: Keyspace | None = None) -> None:
        limits = limits or StoreLimits()
        self.keyspace = keyspace if keyspace is not None else empty_keyspace(limits)
        """The keys and sessions, for a caller that only reads them."""
        handlers = {**_HANDLERS, CheckDigest: self._check_digest}
        self.served_times = ServedTimes(self.keyspace.time_ms)
        self._context = ExecutionContext(
            self.keyspace, self.keyspace, limits, handlers, served_times=self.served_times
        )
        self.last_applied = 0
        self.latest_time_ms = 0
        self._digests: deque[int] = deque([0], maxlen=limits.digests)

    @classmethod
    def resume(
        cls, limits: StoreLimits, keyspace: Keyspace, last_applied: int, digests: list[int]
    ) -> "StateMachine":
        """Return the machine whose state after the entry at ``last_applied`` was ``keyspace``.

        ``digests`` are the digests after the last entries; the last one is the keyspace's own.
        """
        assert digests[-1] == keyspace.digest(), "the last digest is the state's"
        machine = cls(limits, keyspace)
        machine.last_applied = last_applied
        machine._digests.clear()
        machine._digests.extend(digests)
        return machine

    @property
    def store_rev(self) -> int:
        """The store's revision: the number of changes that were ever applied."""
        return self.keyspace.store_rev

    @property
    def key_count(self) -> int:
        """The number of keys."""
        return len(self.keyspace)

    @property
    def data_bytes(self) -> int:
        """The memory that all keys and values use, by the formula in ``keyspace``."""
        return self.keyspace.data_bytes

    @property
    def snapshot_bytes(self) -> int:
        """The estimated size of a snapshot file of the current state. It tends to be too high."""
        return snapshot_bytes_of(self.keyspace)

    @property
    def time_ms(self) -> int:
        """The cluster time of the last entry with a time stamp; 0: there was none."""
        return self.keyspace.time_ms

    @property
    def next_deadline_ms(self) -> int:
        """The earliest time at which a key, session or transaction may expire, or ``NEVER``.

        In general this is a lower bound. It is exact if :meth:`prepare_expiry` was called with this
        time or a later time.
        """
        keyspace = self.keyspace
        first_ms = min(keyspace.deadlines.next_ms, keyspace.sessions.find_due_ms())
        if keyspace.transactions:
            return min(first_ms, keyspace.transactions.next_deadline_ms)
        return first_ms

    @property
    def has_delayed_jobs(self) -> bool:
        """Whether the delay of a job had not ended at the time of the last entry."""
        return self.keyspace.jobs.last_due_ms() > self.keyspace.time_ms

    @property
    def has_overdue_keys(self) -> bool:
        """Whether expired or flushed keys still wait to be removed.

        Each entry removes a limited number of keys, so the leader proposes empty entries for the
        rest.
        """
        keyspace = self.keyspace
        return keyspace.deadlines.next_ms <= keyspace.time_ms or keyspace.flushed.count > 0

    @property
    def has_flushed_keys(self) -> bool:
        """Whether keys that a flush has removed still take memory."""
        return self.keyspace.flushed.count > 0

    @property
    def command_version(self) -> int:
        """The version of commands and snapshots that all members can read."""
        return self.keyspace.command_version

    @property
    def stats(self) -> AccessStats:
        """This server's counters of reads, expirations and evictions.

        The counters are kept when a snapshot replaces the state machine.
        """
        return self._context.stats

    @stats.setter
    def stats(self, stats: AccessStats) -> None:
        self._context.stats = stats

    @property
    def feed(self) -> EventFeed:
        """The changes of this state, new and past, for watches."""
        return EventFeed(self.keyspace)

    def is_pinned(self, key: bytes) -> bool:
        """Return whether a key exists, has the suffix of pinned keys, and does not expire."""
        record = self.keyspace.get(key) if key.endswith(PINNED_SUFFIX) else None
        return record is not None and not record.deadline_ms

    def expiring_by_database(self) -> list[list[int]]:
        """Return the Redis databases with keys that expire: number, keys and mean time to live."""
        now_ms = max(self.keyspace.time_ms, self.latest_time_ms)
        return [
            [number, count, max(0, sum_ms // count - now_ms)]
            for number, (count, sum_ms) in enumerate(self.keyspace.table.redis_deadlines.values())
            if count
        ]

    def prepare_expiry(self, now_ms: int) -> bool:
        """Prepare the index of deadlines in advance, so that later entries expire keys quickly.

        The replicated state does not change.

        Returns:
            Whether more preparation may be left for another call.
        """
        self._context.pinned_snapshots.expire(now_ms)
        return self.keyspace.deadlines.prepare(now_ms)

    def non_ephemeral_bytes(self, *, timed: bool) -> int:
        """Return the memory of non-ephemeral keys. With ``timed``, count only keys that expire."""
        keyspace = self.keyspace
        if timed:
            return keyspace.table.volatile_bytes
        stored = keyspace.data_bytes - keyspace.transactions.reserved_bytes()
        return stored - keyspace.table.ephemeral_bytes - keyspace.sessions.keys_bytes

    def record_bytes(self, key: bytes, value_bytes: int, *, timed: bool) -> int:
        """See :meth:`Keyspace.record_bytes`."""
        return self.keyspace.record_bytes(key, value_bytes, timed=timed)

    def unreserved_bytes(self, number: int, step: ReservingStep) -> int:
        """Return how much more memory a step of a large transaction takes."""
        return self.keyspace.transactions.unreserved_bytes(number, step)

    def find(self, key: bytes) -> Record | None:
        """Return the record of ``key``, without counting a read."""
        return self.keyspace.get(key)

    def size_of(self, key: bytes) -> int:
        """Return the memory of a key; 0: it does not exist."""
        return self.keyspace.size_of(key, self.keyspace.get(key))

    def dry_run(self, command: Part) -> Effect:
        """Return what the command of a client would do to the memory if it were applied next."""
        return dry_run(self.keyspace, self._context.limits, command)

    def apply(self, index: int, data: bytes) -> list[Result]:
        """Apply the commands of the entry at ``index`` and return a result for each.

        The entry must be committed, and must directly follow ``last_applied``.

        Raises:
            UnknownCommands: this program can't decode the entry, or the entry switches to a command
                version that this program does not support.
            StateDiverged: this server's state differs from that of the majority.
        """
        assert index == self.last_applied + 1, "entries are applied in order and once"
        stamp_ms, commands = decode_entry(data)
        keyspace = self.keyspace
        context = self._context
        if stamp_ms is not None:
            assert stamp_ms >= keyspace.time_ms, "cluster time never falls"
            keyspace.time_ms = stamp_ms
            if commands and type(commands[0]) is SkipTime:
                self._restart_timeouts()
            if keyspace.times.next_ms <= stamp_ms and keyspace.command_version >= TIMES_VERSION:
                keyspace.times.add(keyspace.store_rev + 1, stamp_ms)
            is_due = keyspace.deadlines.next_ms <= stamp_ms or keyspace.sessions.due_ms <= stamp_ms
            if is_due or keyspace.transactions:
                self._expire_due()
                context.stats.expired += expire_used_keys(keyspace, commands)
            # The results of reads within an entry must be the same on every server.
            context.now_ms = stamp_ms
        results: list[Result] = []
        if not commands:
            if keyspace.flushed.unfinished:
                keyspace.free_flushed(FREED_MAX)
        elif type(commands[0]) in _EVICTIONS:
            leading = takewhile(lambda op: type(op) in _EVICTIONS, commands)
            evictions = [op for op in leading if isinstance(op, (Evict, EvictByPolicy))]
            results += writes.evict_all(context, evictions)
            commands = commands[len(evictions) :]
        if are_plain(commands) and not keyspace.transactions:
            results += keyspace.put_all(commands)
        else:
            handlers = context.handlers
            context.is_query = False
            reply_bytes = context.limits.reply_bytes
            for command in with_progress(commands):
                context.reply_budget = reply_bytes
                context.largest_bytes = context.element_bytes = 0
                context.delete_budget = DELETED_MAX
                context.rewritten_bytes = 0
                refusal = refusal_by_lock(context, command) if keyspace.transactions else None
                results.append(refusal or handlers[type(command)](context, command))
            context.long_integers.clear()
        self._advance(index)
        return results

    def apply_empty(self, index: int, *, begins_term: bool = False) -> None:
        """Apply the entry at ``index``, which holds no commands: a no-op or a configuration.

        ``begins_term``: it is the no-op of a new leader. The time to live of every session starts
        again, because clients could not reach the former leader.
        """
        assert index == self.last_applied + 1, "entries are applied in order and once"
        if begins_term:
            self._restart_timeouts()
        self._advance(index)

    def read(self, query: Query, has_time: Callable[[], bool] | None = None) -> Result:
        """Answer a query from the present state.

        Assumes that the caller has made sure that this server may answer (§8), and that a batch
        changes nothing. Operations on collections fail once ``has_time`` returns False.
        """
        context = self._context
        context.has_time = has_time
        context.now_ms = max(self.keyspace.time_ms, self.latest_time_ms)
        if type(query) is Batch or type(query) is Group:
            assert not query.changes(), "a batch that changes something goes through the log"
        else:
            assert type(query) in READS, "a command that changes something goes through the log"
        context.reply_budget = context.limits.reply_bytes
        context.largest_bytes = context.element_bytes = 0
        context.is_query = True
        result: Result = context.handlers[type(query)](context, query)
        return result

    def digest(self) -> int:
        """Return a 64-bit digest of the state, equal on all servers at equal indexes."""
        return self.keyspace.digest()

    def digest_at(self, index: int) -> int | None:
        """Return the digest after the entry at ``index``; None: not kept, or not yet applied."""
        back = self.last_applied - index
        if 0 <= back < len(self._digests):
            return self._digests[-1 - back]
        return None

    def begin_snapshot(self) -> SnapshotRun:
        """Begin a snapshot of the present state, while entries are applied (§7).

        Assumes that the previous snapshot, if any, is over.
        """
        return SnapshotRun(self.keyspace, self.last_applied, self._digests)

    def free(self, keys_max: int) -> bool:
        """Free about ``keys_max`` keys of a machine that is no longer used; True: all are gone.

        Freeing a large machine at once would block the server.
        """
        assert self.keyspace.observer is None, "a machine is in use while a snapshot of it is taken"
        return self.keyspace.free(keys_max)

    def _advance(self, index: int) -> None:
        job_claims.end_entry(self.keyspace)
        if self.keyspace.discarded.nodes:
            self.keyspace.discarded.free()
        self.last_applied = index
        self.keyspace.changed_keys.trim()
        self.keyspace.deadlines.compact()
        self._digests.append(self.keyspace.digest())

    def _restart_timeouts(self) -> None:
        self.keyspace.sessions.begin_term(self.keyspace.time_ms)
        self.keyspace.transactions.begin_term(self.keyspace.time_ms)

    def _expire_due(self) -> None:
        """Remove the transactions, sessions and keys that are due, the earliest first.

        Items that exceed the maximum of one entry stay, and can be read, until the next entry.
        """
        keyspace = self.keyspace
        keyspace.transactions.expire(keyspace.time_ms)
        self._context.stats.expired += keyspace.expire(expire_sessions(keyspace, EXPIRED_MAX))

    def _check_digest(self, _context: ExecutionContext, command: CheckDigest) -> SingleResult:
        own = self.digest_at(command.index)
        if own is not None and own != command.digest:
            raise StateDiverged(
                f"after entry {command.index} the state had the digest {own:016x} here and "
                f"{command.digest:016x} on most nodes"
            )
        return _DONE


def _raise_version(context: ExecutionContext, command: RaiseVersion) -> SingleResult:
    if command.version > COMMAND_VERSION:
        raise UnknownCommands(
            f"the cluster uses command version {command.version}, and this release knows "
            f"{COMMAND_VERSION} at most: run a newer release on this node"
        )
    if command.version > context.keyspace.command_version:
        context.keyspace.raise_version(command.version)
    return _DONE


def _compact(context: ExecutionContext, command: Compact) -> SingleResult:
    keyspace = context.keyspace
    store_rev = keyspace.store_rev
    to = store_rev if command.to is None else command.to
    if to > store_rev:
        return Failure(
            "bad_request",
            f"`to`: revision {to} is newer than the store's, {store_rev}: nothing was compacted; "
            "leave out `to` to compact the whole history",
        )
    keyspace.forget(to)
    return CompactResult(keyspace.oldest_rev)


def _resize_history(context: ExecutionContext, command: ResizeHistory) -> SingleResult:
    context.keyspace.resize_history(command.changes, command.size_bytes)
    return _DONE


def _record_backup(context: ExecutionContext, command: RecordBackup) -> SingleResult:
    context.keyspace.backup_unix_ms = command.unix_ms
    return BackupResult()


def _reject(_context: ExecutionContext, op: RejectedOperation) -> Failure:
    return Failure(op.error, op.message)


_HANDLERS: Final[Mapping[type, Handler]] = {
    **reads.HANDLERS,
    **writes.HANDLERS,
    **elements.HANDLERS,
    **job_claims.HANDLERS,
    **transactions.HANDLERS,
    **large_transactions.HANDLERS,
    **flushes.HANDLERS,
    **exactly_once.HANDLERS,
    RaiseVersion: _raise_version,
    Compact: _compact,
    ResizeHistory: _resize_history,
    RecordBackup: _record_backup,
    SkipTime: lambda _context, _command: _DONE,
    RejectedOperation: _reject,
}
