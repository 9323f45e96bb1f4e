"""The keys as a large transaction sees them: its staged records, its pre-images, and the store."""

from collections.abc import Iterator
from heapq import merge

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.common.process.progress import with_progress
from raftcache.limits import TRANSACTION_KEYS_MAX
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import (
    DELETE,
    EXPIRE,
    Record,
    Span,
    Value,
    make_record,
    with_lifetime,
)
from raftcache.store.model.results import Failure
from raftcache.store.state.held_pops import origin_of
from raftcache.store.state.keyspace import Keyspace
from raftcache.store.state.open_transactions import (
    ALL_PAGES,
    STAGED_REV,
    WRITTEN_BYTES_MAX,
    OpenTransaction,
)

from .context import StagedChanges


class AbortError(Exception):
    """The transaction must be aborted with this failure."""

    def __init__(self, code: str, reason: str) -> None:
        self.failure = Failure(code, f"{reason}; the transaction has changed nothing")


class TransactionView(StagedChanges):
    """Reads and stages the keys of one transaction. Its writes may raise :class:`AbortError`."""

    def __init__(self, keyspace: Keyspace, transaction: OpenTransaction) -> None:
        super().__init__(keyspace)
        self.time_ms = transaction.time_ms
        self.records = transaction.staged
        self._transaction = transaction
        if transaction.counts_pages:
            self._replaced_bytes = transaction.replaced_bytes

    def get(self, key: bytes) -> Record | None:
        """Return the record of ``key``, or None."""
        if key in self.records:
            return self.records[key]
        pre_images = self._transaction.pre_images
        return pre_images[key] if key in pre_images else self._keyspace.get(key)

    def put(
        self,
        key: bytes,
        value: Value,
        before: Record | None,
        deadline_ms: int = 0,
        *,
        ttl_ms: int = 0,
        session: int = 0,
    ) -> Record:
        """Stage a new value, or a message for a channel."""
        if before is None:
            revisions = STAGED_REV, STAGED_REV, 1
        else:
            revisions = STAGED_REV, before.create_rev, before.key_version + 1
        record = make_record(value, revisions, deadline_ms, ttl_ms, session)
        if key.startswith(CHANNELS_PREFIX):
            self._transaction.messages.append((key, record))
            self._check_limits(self._keyspace.size_of(key, record))
        else:
            self._stage(key, record, before)
        return record

    def remove(self, key: bytes, before: Record, kind: int = DELETE) -> None:
        """Stage the removal of a key."""
        self._stage(key, None, before)
        if kind == EXPIRE:
            self._transaction.expired[key] = None

    def touch(self, key: bytes, before: Record, deadline_ms: int, ttl_ms: int = 0) -> None:
        """Stage a new deadline."""
        self._stage(key, with_lifetime(before, deadline_ms, ttl_ms, before.session), before)

    def _stage(self, key: bytes, record: Record | None, before: Record | None) -> None:
        transaction, size_of = self._transaction, self._keyspace.size_of
        if key in transaction.pre_images and key not in self.records:
            growth = size_of(key, record)  # The store has freed the old record.
        elif record is not None and record.mod_rev != STAGED_REV:
            growth = 0  # Allowed in a full cache, because a deadline makes a key evictable.
        else:
            growth = size_of(key, record) - size_of(key, before)
        # A flush or a push also changes the unacknowledged pops of its database.
        is_held = key.startswith(HELD_PREFIX) and (record is None or origin_of(record) is not None)
        if not transaction.grow(key, growth) and not is_held:
            raise AbortError("bad_request", "a key is in none of the `databases` of its `begin`")
        if transaction.counts_pages:
            self._count_elements(key, _collection_bytes(record), _collection_bytes(before))
        replaced = self.records.get(key)
        self.records[key] = record
        transaction.unindexed.add(key)
        self._check_limits(_written_bytes(record) - _written_bytes(replaced))

    def _count_elements(self, key: bytes, size: int, size_before: int) -> None:
        self._transaction.element_growth += size - size_before
        if size_before and not size:
            self.count_replaced(key, ALL_PAGES)

    def _check_limits(self, written_bytes: int) -> None:
        self._transaction.written_bytes += written_bytes
        if len(self.records) > TRANSACTION_KEYS_MAX:
            raise AbortError("too_large", f"at most {TRANSACTION_KEYS_MAX} keys can change at once")
        if self._transaction.written_bytes > WRITTEN_BYTES_MAX:
            reason = f"at most {WRITTEN_BYTES_MAX >> 20} MiB of strings can be written at once"
            raise AbortError("too_large", reason)

    def count(self, span: Span, _differs: object) -> int:
        """Return the number of keys in ``span``."""
        self._update_indexes()
        hidden, added = self._transaction.hidden, self._transaction.added
        return self._keyspace.count(span, {}) - hidden.count_in(span) + added.count_in(span)

    def scan(
        self, span: Span, _differs: object, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, Record]]:
        """Iterate over ``span`` in order. Nothing may change meanwhile."""
        if not self.count(span, {}):
            return
        stored = self._keyspace.table.ordered.keys_around(
            span, self._transaction.hidden, reverse=reverse
        )
        added = self._transaction.added.keys_in(span, reverse=reverse)
        for key in merge(stored, added, reverse=reverse):
            if (record := self.get(key)) is not None:
                yield key, record

    def _update_indexes(self) -> None:
        transaction = self._transaction
        for key in with_progress(list(transaction.unindexed)):
            transaction.hidden.discard(key)
            transaction.added.discard(key)
            exists = self.get(key) is not None
            if exists != self._keyspace.has(key):
                (transaction.added if exists else transaction.hidden).add(key)
        transaction.unindexed.clear()


def _collection_bytes(record: Record | None) -> int:
    return len(record.value) if record is not None and type(record.value) is Collection else 0


def _written_bytes(record: Record | None) -> int:
    if record is None or record.mod_rev != STAGED_REV or type(record.value) is not bytes:
        return 0
    return len(record.value)
