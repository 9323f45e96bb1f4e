"""Adds large transactions to the model of the state machine.

A transaction of the model works on a complete copy of its databases. It needs none of the
pre-images and indexes with which a node avoids that copy. The chunks of the workload are small, so
all their operations are executed.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from raftcache import limits
from raftcache.client.requests.maps import Result
from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.operations import HELD_PREFIX, REDIS_PREFIXES
from raftcache.store.apply import transaction_commit
from raftcache.store.collections.values import Collection, pages_of
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.records import Record
from raftcache.store.state.keyspace import NOTIFICATIONS_VERSION

from .model_store import ModelStore, ModelValue, RefusedError, Value

READERS_MAX: Final = 8
_NO_WRITES: Final = c.READS | {c.Mark, c.Touch, c.Evict, c.EvictByPolicy}


class ModelTransaction(ModelStore):
    """The private copy on which a transaction works. Its clock stands still."""

    def __init__(self, store: ModelStore, begin: c.TransactionBegin) -> None:
        super().__init__()
        self.prefixes = tuple(REDIS_PREFIXES[database] for database in begin.databases)
        self.locked = () if begin.is_read_only else self.prefixes
        self.keys = {key: store.keys[key] for key in store.keys if key.startswith(self.prefixes)}
        self.rev = self.begin_rev = store.rev
        self.time_ms = self.renewed_ms = store.time_ms
        self.states = [dict(self.keys)]
        """The keys when the transaction began, and after each chunk."""
        self.retimed: set[bytes] = set()
        """The keys whose deadlines the transaction has set or removed."""
        self.expired: set[bytes] = set()
        """The keys whose deadlines had run out when the transaction set them."""
        self.is_committed = False

    @property
    def deadline_ms(self) -> int:
        """The time at which the transaction is aborted."""
        idle_until_ms = self.renewed_ms + limits.TRANSACTION_IDLE_MS
        return min(idle_until_ms, self.time_ms + limits.TRANSACTION_MS_MAX)

    @property
    def changed(self) -> set[bytes]:
        """The keys that the transaction has changed in any way."""
        written = {event[2] for event in self.events}
        return {key for key in written | self.retimed if not key.startswith(CHANNELS_PREFIX)}

    def execute(self, chunk: c.TransactionChunk, store: ModelStore) -> list[Result]:
        """Execute a chunk, and return the outcomes of its operations on collections."""
        # Unacknowledged pops are outside the databases, but flushes and pushes change them.
        self.keys = {key: self.keys[key] for key in self.keys if not _is_resolved(key, store)}
        held = {key for key in store.keys.keys() - self.changed if key.startswith(HELD_PREFIX)}
        self.keys |= {key: store.keys[key] for key in held}
        self._outcomes = []
        self.version = store.version
        for op in chunk.ops:
            self._apply_command(op)
        held -= self.changed
        self.keys = {key: record for key, record in self.keys.items() if key not in held}
        self.states.append(dict(self.keys))
        return self._outcomes

    def _expire(self, command: c.Expire) -> None:
        self.retimed |= {command.key} & self.keys.keys()
        super()._expire(command)

    def _remove(self, key: bytes, kind: str = "delete") -> None:
        if kind == "expire":
            self.expired.add(key)
        super()._remove(key, kind)


class ModelWithTransactions(ModelStore):
    """The state after the entries up to ``index``, with the large transactions."""

    def __init__(self) -> None:
        super().__init__()
        self.transactions: dict[int, ModelTransaction] = {}
        """All transactions that have begun, by their numbers."""
        self.open: dict[int, ModelTransaction] = {}

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            **super()._all_handlers(),
            c.TransactionBegin: self._begin,
            c.TransactionChunk: self._execute_chunk,
            c.TransactionRenewal: self._renew,
            c.TransactionReservation: self._renew,
            c.TransactionCommit: self._commit,
            c.TransactionAbort: self._close_transaction,
        }

    def compare(self, name: str, store: StateMachine) -> None:
        """Also compare the open transactions, and check the memory that their commits need."""
        super().compare(name, store)
        if store.last_applied != self.index:
            return
        expected = {number: (each.deadline_ms, each.changed) for number, each in self.open.items()}
        found = {
            number: (each.deadline_ms, set(each.staged))
            for number, each in store.keyspace.transactions.items()
        }
        assert expected == found, f"the open transactions are {expected}, and {name} has {found}"
        for number, transaction in self.open.items():
            _check_growth(store, number, len(transaction.retimed))
            check_pre_images(store, number)

    def _restart_timeouts(self) -> None:
        super()._restart_timeouts()
        for transaction in self.open.values():
            transaction.renewed_ms = self.time_ms

    def _expire_due(self) -> None:
        self._abort_if(lambda transaction: transaction.deadline_ms <= self.time_ms)
        super()._expire_due()

    def _add_event(
        self, kind: str, key: bytes, value: Value | None, before: ModelValue | None
    ) -> None:
        if self.open and kind not in {"expire", "evict"}:
            self._abort_if(lambda transaction: key.startswith(transaction.locked))
        super()._add_event(kind, key, value, before)

    def _flush(self, command: c.Flush) -> None:
        large_flushes = len(self.flush_revs)
        super()._flush(command)
        if len(self.flush_revs) > large_flushes:
            self._abort_if(lambda transaction: self._writes_to(command, transaction.prefixes))

    def _abort_if(self, must_end: Callable[[ModelTransaction], bool]) -> None:
        self.open = {number: each for number, each in self.open.items() if not must_end(each)}

    @property
    def _locked(self) -> tuple[bytes, ...]:
        return tuple(prefix for transaction in self.open.values() for prefix in transaction.locked)

    def _apply_command(self, command: c.Command | c.Operation) -> None:
        """Apply a command, unless it writes to a locked database.

        A group or batch that is refused for this reason still uses up its sequence number.
        """
        if not self.open or not self._writes_to(command, self._locked):
            super()._apply_command(command)
        elif isinstance(command, c.IdempotentCommand):
            is_retry = (command.session, command.seq) in self.outcomes
            if is_retry or isinstance(command.op, c.Group | c.Batch):
                self._once(command.session, command.seq, command.ack, c.Batch(()))

    def _writes_to(self, command: c.Command | c.Operation, prefixes: tuple[bytes, ...]) -> bool:
        return any(key.startswith(prefixes) for key in self._targets(command))

    def _targets(self, command: c.Command | c.Operation) -> Iterator[bytes]:
        """Yield the keys that a command may change, and the databases in its ranges."""
        if isinstance(command, c.IdempotentCommand | c.Fenced):
            yield from self._targets(command.op)
        elif isinstance(command, c.Txn):
            yield from self._targets(c.Group((), command.then + command.otherwise))
        elif isinstance(command, c.Batch | c.IdempotentBatch | c.Group):
            for op in command.ops:
                yield from self._targets(op)
        elif isinstance(command, c.DeleteRange | c.Flush):
            yield command.start
            end = command.end or b"\xff"
            yield from (prefix for prefix in REDIS_PREFIXES if command.start <= prefix < end)
        elif isinstance(command, c.CollectionReturn):
            if origin := self._origin(command.key):
                yield origin.key
        elif type(command) not in _NO_WRITES:
            yield from c.keys_of([command])

    def _begin(self, command: c.TransactionBegin) -> None:
        transaction = ModelTransaction(self, command)
        readers = sum(not each.locked for each in (transaction, *self.open.values()))
        is_locked = not set(transaction.locked).isdisjoint(self._locked)
        if is_locked or readers > READERS_MAX or command.number in self.open:
            raise RefusedError
        self.transactions[command.number] = self.open[command.number] = transaction

    def _renew(self, command: c.TransactionStep) -> None:
        if command.number not in self.open:
            raise RefusedError
        self.open[command.number].renewed_ms = self.time_ms

    def _execute_chunk(self, command: c.TransactionChunk) -> None:
        self._renew(command)
        self._outcomes += self.open[command.number].execute(command, self)

    def _close_transaction(self, command: c.TransactionAbort | c.TransactionCommit) -> None:
        if self.open.pop(command.number, None) is None:
            raise RefusedError

    def _commit(self, command: c.TransactionCommit) -> None:
        self._close_transaction(command)
        transaction = self.transactions[command.number]
        transaction.is_committed = True
        evicted = transaction.changed & self._evicted
        assert not evicted, f"keys are evicted to make room for their own commit: {sorted(evicted)}"
        with self._one_revision():
            for key in sorted(transaction.changed):
                self.marks.pop(key, None)
                self._publish(key, transaction)
        published = [event for event in transaction.events if event[2].startswith(CHANNELS_PREFIX)]
        if len(transaction.changed) + len(published) > transaction_commit.HISTORY_CHANGES_MAX:
            self.flush_revs.append(self.rev)  # Like a large flush, it leaves a gap in the history.
        for _, _, key, message, _ in published:
            if message is not None:
                self._put(key, message, 0)
                self._remove(key)

    def _publish(self, key: bytes, transaction: ModelTransaction) -> None:
        """Commit one key of a large transaction, by storing the record from its private copy.

        The key is removed if there is no such record, or if the record has expired.
        """
        record, begin_rev = transaction.keys.get(key), transaction.begin_rev
        exists = key in self.keys
        if _is_resolved(key, self):
            return
        if record is None or 0 < record.deadline_ms <= self.time_ms:
            is_new_expiry = record.create_rev > begin_rev if record else key in transaction.expired
            if exists:
                self._remove(key, "expire" if record or is_new_expiry else "delete")
            elif is_new_expiry and self.version >= NOTIFICATIONS_VERSION:
                self._next_rev()
                self._add_event("expire", key, None, None)
        elif exists and record.mod_rev <= begin_rev:  # A new deadline takes no revision.
            self.keys[key] = record
        else:
            self._put(key, record.value, record.deadline_ms, session=record.session)
            is_new = not exists or record.create_rev > begin_rev
            create_rev = self.rev if is_new else record.create_rev
            self.keys[key] = record._replace(mod_rev=self.rev, create_rev=create_rev)


def _is_resolved(key: bytes, store: ModelStore) -> bool:
    """Return whether a key is that of a pop which was acknowledged or requeued."""
    return key.startswith(HELD_PREFIX) and key not in store.keys


def _check_growth(store: StateMachine, number: int, deadlines: int) -> None:
    """Check the memory growth that a node has calculated for an open transaction.

    The node's total leaves out keys of which only the expiry time changes.
    """
    keyspace = store.keyspace
    transaction = keyspace.transactions[number]
    counted = sum(transaction.growth.values())
    actual = sum(
        keyspace.size_of(key, record) - store.size_of(key)
        for key, record in transaction.staged.items()
        if not key.startswith(HELD_PREFIX)
    )
    is_right = abs(actual - counted) <= deadlines * keyspace.table.costs.deadline_bytes
    assert is_right, f"a commit would add {actual} bytes, and its transaction counts {counted}"
    if transaction.counts_pages:  # The workload stages far less than `WRITTEN_BYTES_MAX`.
        # A chunk may take back the memory that earlier chunks have counted as freed.
        sizes = transaction.reserved.values()
        freed = sum(max(0, size) for size in sizes) - max(0, sum(sizes))
        needed = max(0, store.unreserved_bytes(number, "execute") - freed)
        assert not needed, f"a chunk needs {needed} bytes that a later chunk might free"


def check_pre_images(store: StateMachine, number: int) -> None:
    """Check that a transaction counts all pages that only its pre-images keep in memory."""
    transaction = store.keyspace.transactions[number]
    if not transaction.counts_pages:
        return
    kept = _page_sizes(transaction.pre_images.values())
    live = _page_sizes(map(store.find, transaction.pre_images))
    actual = sum(size for identity, size in kept.items() if identity not in live)
    counted = transaction.pre_image_bytes
    assert actual <= counted, f"pre-images keep {actual} bytes of pages, and {counted} are counted"


def _page_sizes(records: Iterable[Record | None]) -> dict[int, int]:
    """Return the size of each page of the collections, by the identity of the page."""
    values = [record.value for record in records if record is not None]
    trees = [tree for value in values if isinstance(value, Collection) for tree in pages_of(value)]
    return {id(page): page.size for tree in trees for page in tree}
