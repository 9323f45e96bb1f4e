"""The large transactions that have begun and not ended; part of command version 8.

A large transaction spans several log entries, and sees its Redis databases as they were when it
began. For each key that changes in the meantime, it keeps the old record, called the *pre-image*. A
transaction that writes also locks its databases. Keys in a locked database can still expire or be
evicted, but any other change aborts the transaction.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from ...limits import TRANSACTION_IDLE_MS, TRANSACTION_MS_MAX
from ...operations import REDIS_PREFIXES
from ..model.records import EVICT, EXPIRE, NEVER, SET, Record, Span, prefix_end
from .containers import OrderedKeys
from .reply_cache import mixed

STAGED_REV: Final = 2**53 - 1
"""In a staged record, this stands for the revision of the commit."""
READ_ONLY_TRANSACTIONS_MAX: Final = 8
PRE_IMAGE_BYTES_MAX: Final = 256 * 1024 * 1024
"""The size limit for all pre-images. Above it, the transaction with the most is aborted.

A collection's elements count only once its key is removed. Until then, the pre-image usually
shares most of its pages with the live collection.
"""
PRE_IMAGE_OVERHEAD_BYTES: Final = 256


@dataclass(slots=True, eq=False)
class OpenTransaction:
    """One large transaction. In its dictionaries, None stands for a missing key."""

    number: int
    databases: tuple[int, ...]
    is_read_only: bool
    time_ms: int
    """The cluster time at which it began. Time is frozen at this value inside the transaction."""
    renewed_ms: int
    growth: dict[bytes, int]
    """How much memory a commit would add, by the prefix of each database."""
    reserved: dict[bytes, int]
    """The value of ``growth`` when the last chunk started. It counts as used memory."""
    written_bytes: int = 0
    """The size of the strings and messages that it has staged."""
    pre_image_bytes: int = 0
    has_waiters: bool = False
    """Whether a database lock has blocked any request since this transaction began."""
    staged: dict[bytes, Record | None] = field(default_factory=dict)
    pre_images: dict[bytes, Record | None] = field(default_factory=dict)
    messages: list[tuple[bytes, Record]] = field(default_factory=list)
    """The keys of channels and the published messages, in order."""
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
        return (*self.growth,)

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

    def unreserved_bytes(self, number: int, prefixes: Iterable[bytes] = REDIS_PREFIXES) -> int:
        """Return how much more memory the next chunk or the commit of a transaction takes."""
        if (transaction := self.get(number)) is None:
            return 0
        return max(0, _total(transaction.growth, prefixes) - _total(transaction.reserved, prefixes))

    def digest(self) -> int:
        """Return a digest of counts and sizes. Staged values are digested only at the commit."""
        return sum(
            mixed(each.number, each.deadline_ms, len(each.staged), sum(each.growth.values()))
            + len(each.pre_images)
            + len(each.messages)
            for each in self.values()
        )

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
        for transaction in [*self.values()]:
            if transaction.deadline_ms <= time_ms:
                del self[transaction.number]

    def on_change(self, key: bytes, before: Record | None, size: int, kind: int) -> None:
        """Save the pre-image of a changing key, or abort a transaction on a conflict."""
        for transaction in [*self.values()]:
            if key in transaction.staged:
                transaction.unindexed.add(key)
            if not key.startswith(transaction.prefixes):
                continue
            if not transaction.is_read_only and kind not in {EXPIRE, EVICT}:
                del self[transaction.number]
            elif key in transaction.staged:
                transaction.grow(key, size)
            else:
                _keep_pre_image(transaction, key, before, kind)
        if sum([each.pre_image_bytes for each in self.values()]) > PRE_IMAGE_BYTES_MAX:
            del self[max(self.values(), key=lambda each: each.pre_image_bytes).number]

    def on_flush(self, span: Span) -> None:
        """Abort the transactions that overlap a large flush, which bypasses :meth:`on_change`."""
        for transaction in [*self.values()]:
            if any(span.overlaps(Span(start, prefix_end(start))) for start in transaction.prefixes):
                del self[transaction.number]


def _keep_pre_image(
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
