"""The large transactions that have begun and not ended; part of command version 8.

A large transaction spans several log entries, and sees its Redis databases as they were when it
began. For each key that changes in the meantime, it keeps the old record, called the *pre-image*. A
transaction that writes also locks its databases. Keys in a locked database can still expire or be
evicted, but any other change aborts the transaction.

A transaction keeps the rules for memory of the command version at which it began. Since version 9:

- The pre-image of a collection shares pages with the live collection. Each action on the collection
  adds the pages that it replaces to the size of the pre-image, up to the size of the whole
  pre-image. Any other change of the value makes the whole pre-image count.
- A chunk reserves memory only for staged data beyond ``WRITTEN_BYTES_MAX``, because a later chunk
  may free what the earlier chunks add.
"""

from collections.abc import Callable, Iterable, Sized
from dataclasses import dataclass, field
from typing import Final

from raftcache.common.process.progress import report_progress
from raftcache.limits import TRANSACTION_IDLE_MS, TRANSACTION_MS_MAX
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.collections.values import Collection
from raftcache.store.model.commands import ReservingStep
from raftcache.store.model.records import EVICT, EXPIRE, NEVER, SET, Record, Span, prefix_end

from .containers import OrderedKeys
from .reply_cache import mixed

STAGED_REV: Final = 2**53 - 1
"""In a staged record, this stands for the revision of the commit."""
READ_ONLY_TRANSACTIONS_MAX: Final = 8
PRE_IMAGE_BYTES_MAX: Final = 256 * 1024 * 1024
"""The size limit for all pre-images. Above it, the transaction with the most is aborted."""
PRE_IMAGE_OVERHEAD_BYTES: Final = 256
WRITTEN_BYTES_MAX: Final = 128 * 1024 * 1024
"""The maximum total size of the strings and messages that a transaction writes.

Copies and writes at an offset can make this total much larger than the transaction's requests. A
node has this memory besides ``cache.max_bytes``. New elements may use what the strings leave of it.
"""
RESERVATION_BYTES: Final = 1024 * 1024
"""The memory that one ``reserve`` step takes."""
COUNTED_PAGES_VERSION: Final = 9
ALL_PAGES: Final = 2**53
"""As a number of replaced bytes, this means that a collection was replaced as a whole."""
FREED_ITEMS: Final = 256
"""How many items of an ended transaction are freed between two reports of progress."""


@dataclass(slots=True, eq=False)
class OpenTransaction:
    """One large transaction. In its dictionaries, None stands for a missing key."""

    number: int
    databases: tuple[int, ...]
    is_read_only: bool
    time_ms: int
    """The cluster time at which the transaction began. Time is frozen at this value inside the
    transaction."""
    renewed_ms: int
    growth: dict[bytes, int]
    """How much memory a commit would add, by the prefix of each database."""
    reserved: dict[bytes, int]
    """The part of ``growth`` that earlier steps have reserved. It counts as used memory."""
    written_bytes: int = 0
    """The size of the strings and messages that the transaction has staged."""
    pre_image_bytes: int = 0
    has_waiters: bool = False
    """Whether a database lock has blocked any request since this transaction began."""
    counts_pages: bool = False
    """Whether the transaction follows the rules of version 9, which use the next two fields."""
    element_growth: int = 0
    """How much memory the staged collections add, less the collections that they replace."""
    replaced_bytes: dict[bytes, int] = field(default_factory=dict)
    """The size of the replaced pages of each collection.

    For a read-only transaction, this is the counted part of the pre-image. For any other
    transaction, it is what the commit will replace.
    """
    staged: dict[bytes, Record | None] = field(default_factory=dict)
    pre_images: dict[bytes, Record | None] = field(default_factory=dict)
    messages: list[tuple[bytes, Record]] = field(default_factory=list)
    """The keys of channels and the published messages, in order."""
    expired: dict[bytes, None] = field(default_factory=dict)
    """The staged keys that the transaction has removed because their deadlines had passed before it
    began."""
    hidden: OrderedKeys = field(default_factory=OrderedKeys)
    added: OrderedKeys = field(default_factory=OrderedKeys)
    unindexed: set[bytes] = field(default_factory=set)
    """The keys for which ``hidden`` and ``added`` are out of date.

    These two indexes serve range reads, and are not replicated. ``hidden`` has the keys that exist
    only outside the transaction, and ``added`` has the keys that exist only inside it.
    """

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """The prefixes of its databases."""
        return tuple(self.growth)

    @property
    def deadline_ms(self) -> int:
        """The cluster time at which the transaction is aborted, unless it is renewed."""
        return min(self.renewed_ms + TRANSACTION_IDLE_MS, self.time_ms + TRANSACTION_MS_MAX)

    def grow(self, key: bytes, size: int) -> bool:
        """Record that the commit will add ``size`` bytes to the database of ``key``.

        Return False if the key is outside the transaction's databases.
        """
        prefix = key[: key.find(b"/", len(b"redis/")) + 1]
        if prefix not in self.growth:
            return False
        self.growth[prefix] += size
        return True

    def reserved_after(self, step: ReservingStep) -> dict[bytes, int]:
        """Return the memory that is reserved for each database once a step has started."""
        if step == "commit" or not self.counts_pages:
            return self.growth.copy()
        reserved = {
            prefix: min(growth, max(0, self.reserved.get(prefix, 0)))
            for prefix, growth in self.growth.items()
        }
        missing = RESERVATION_BYTES
        if step == "execute":
            excess = self.written_bytes + self.element_growth - WRITTEN_BYTES_MAX
            missing = max(0, excess - _total(reserved, reserved))
        for prefix, growth in self.growth.items():
            added = min(missing, growth - reserved[prefix])
            reserved[prefix] += added
            missing -= added
        return reserved

    def free(self) -> None:
        """Free the keys and records of an ended transaction.

        Python would free them all at once, and the node would send no heartbeats meanwhile.
        """
        for mapping in (self.staged, self.pre_images, self.replaced_bytes, self.expired):
            _empty(mapping, mapping.popitem)
        for keys in (self.messages, self.unindexed):
            _empty(keys, keys.pop)
        for index in (self.hidden, self.added):
            while index:
                index.drop_greatest(FREED_ITEMS)
                report_progress()


class OpenTransactions(dict[int, OpenTransaction]):
    """The open transactions by their numbers, the oldest first."""

    @property
    def locked_databases(self) -> list[int]:
        """The databases of the transactions that write."""
        writing = [transaction for transaction in self.values() if not transaction.is_read_only]
        return [database for transaction in writing for database in transaction.databases]

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """The prefixes of the databases of all transactions."""
        return tuple({prefix for transaction in self.values() for prefix in transaction.prefixes})

    @property
    def next_deadline_ms(self) -> int:
        """The earliest deadline of any open transaction."""
        return min([transaction.deadline_ms for transaction in self.values()], default=NEVER)

    def reserved_bytes(self, prefixes: Iterable[bytes] = REDIS_PREFIXES) -> int:
        """Return the memory that is reserved for commits in the databases with these prefixes."""
        return sum([_total(transaction.reserved, prefixes) for transaction in self.values()])

    def unreserved_bytes(
        self, number: int, step: ReservingStep, prefixes: Iterable[bytes] = REDIS_PREFIXES
    ) -> int:
        """Return how much more memory a step of a transaction takes."""
        if (transaction := self.get(number)) is None:
            return 0
        reserved = transaction.reserved_after(step)
        return max(0, _total(reserved, prefixes) - _total(transaction.reserved, prefixes))

    def digest(self) -> int:
        """Return a digest of counts and sizes. Staged values are digested only at the commit."""
        return sum(
            mixed(each.number, each.deadline_ms, len(each.staged), sum(each.growth.values()))
            + len(each.pre_images)
            + len(each.messages)
            for each in self.values()
        )

    def abort(self, number: int) -> None:
        """Discard a transaction, if it is open."""
        if (transaction := self.pop(number, None)) is not None:
            transaction.free()

    def note_waiter(self) -> None:
        """Record that a request was refused because of a lock."""
        for transaction in self.values():
            transaction.has_waiters = True

    def begin_term(self, time_ms: int) -> None:
        """Renew all transactions, because their clients could not reach the former leader."""
        for transaction in self.values():
            transaction.renewed_ms = time_ms

    def expire(self, time_ms: int) -> None:
        """Abort the transactions whose deadlines have passed."""
        for transaction in list(self.values()):
            if transaction.deadline_ms <= time_ms:
                self.abort(transaction.number)

    def on_change(
        self, key: bytes, before: Record | None, size: int, kind: int, *, keeps_pages: bool
    ) -> None:
        """Save the pre-image of a changing key, or abort a transaction on a conflict.

        ``keeps_pages``: the key is still a collection. The writer then calls :meth:`on_replaced`.
        """
        for transaction in list(self.values()):
            if key in transaction.staged:
                transaction.unindexed.add(key)
            if not key.startswith(transaction.prefixes):
                continue
            if not transaction.is_read_only and kind not in {EXPIRE, EVICT}:
                self.abort(transaction.number)
            elif key in transaction.staged:
                transaction.grow(key, size)
                transaction.pre_image_bytes += _kept_by_staged(transaction, key, before)
            elif transaction.counts_pages:
                _keep_pre_image(transaction, key, before, keeps_pages=keeps_pages)
            else:
                _keep_pre_image_of_version_8(transaction, key, before, kind)
        self._limit_pre_images()

    def shares_pages(self, key: bytes) -> bool:
        """Return whether a pre-image of ``key`` has pages that are not counted yet."""
        return any(_uncounted_bytes(transaction, key) for transaction in self.values())

    def on_replaced(self, key: bytes, size: int) -> None:
        """Count the pages that a collection no longer shares with its pre-images."""
        for transaction in self.values():
            _count_pages(transaction, key, size)
        self._limit_pre_images()

    def _limit_pre_images(self) -> None:
        while sum([each.pre_image_bytes for each in self.values()]) > PRE_IMAGE_BYTES_MAX:
            self.abort(max(self.values(), key=lambda each: each.pre_image_bytes).number)
            if not any(each.counts_pages for each in self.values()):
                break  # Version 8 aborts one transaction for each change.

    def on_flush(self, span: Span) -> None:
        """Abort the transactions that overlap a large flush, which bypasses :meth:`on_change`."""
        for transaction in list(self.values()):
            if any(span.overlaps(Span(start, prefix_end(start))) for start in transaction.prefixes):
                self.abort(transaction.number)


def _empty(items: Sized, remove_item: Callable[[], object]) -> None:
    while count := min(FREED_ITEMS, len(items)):
        for _ in range(count):
            remove_item()
        report_progress()


def _keep_pre_image(
    transaction: OpenTransaction, key: bytes, before: Record | None, *, keeps_pages: bool
) -> None:
    transaction.unindexed.add(key)
    if key not in transaction.pre_images:
        transaction.pre_images[key] = before
        transaction.pre_image_bytes += PRE_IMAGE_OVERHEAD_BYTES + len(key)
        if before is not None and transaction.is_read_only and type(before.value) is Collection:
            transaction.replaced_bytes[key] = 0
        elif before is not None:
            transaction.pre_image_bytes += len(before.value)
    if not keeps_pages:
        _count_pages(transaction, key, ALL_PAGES)


def _uncounted_bytes(transaction: OpenTransaction, key: bytes) -> int:
    """Return the size of the pages that a pre-image may still share with the live collection."""
    pre_image = transaction.pre_images.get(key)
    if pre_image is None or not transaction.is_read_only or key not in transaction.replaced_bytes:
        return 0
    return len(pre_image.value) - transaction.replaced_bytes[key]


def _count_pages(transaction: OpenTransaction, key: bytes, size: int) -> None:
    if counted := min(size, _uncounted_bytes(transaction, key)):
        transaction.replaced_bytes[key] += counted
        transaction.pre_image_bytes += counted


def _kept_by_staged(transaction: OpenTransaction, key: bytes, removed: Record | None) -> int:
    """Return how much of an expired or evicted value the staged records may keep in memory.

    Any staged collection may have the pages of a collection, because of copies and renames.
    """
    if removed is None or not transaction.counts_pages:
        return 0
    staged = transaction.staged[key]
    has_same_value = staged is not None and staged.mod_rev != STAGED_REV
    return len(removed.value) if has_same_value or type(removed.value) is Collection else 0


def _keep_pre_image_of_version_8(
    transaction: OpenTransaction, key: bytes, before: Record | None, kind: int
) -> None:
    transaction.unindexed.add(key)
    if key in transaction.pre_images:
        if kind != SET:
            transaction.pre_image_bytes += _shared_bytes(transaction.pre_images[key], before)
        return
    transaction.pre_images[key] = before
    transaction.pre_image_bytes += PRE_IMAGE_OVERHEAD_BYTES + len(key)
    # A collection that is only changed shares most of its pages with its pre-image.
    if before is not None and (type(before.value) is bytes or kind != SET):
        transaction.pre_image_bytes += len(before.value)


def _shared_bytes(pre_image: Record | None, present: Record | None) -> int:
    """Return the size of a pre-image that may share its pages with a live collection.

    These bytes are not counted as long as the collection exists. Return 0 for any other pre-image.
    """
    if pre_image is None or present is None or type(pre_image.value) is bytes:
        return 0
    return len(pre_image.value) if pre_image.create_rev == present.create_rev else 0


def _total(sizes: dict[bytes, int], prefixes: Iterable[bytes]) -> int:
    return max(0, sum([sizes.get(prefix, 0) for prefix in prefixes]))
