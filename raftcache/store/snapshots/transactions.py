"""Stores each open transaction in a snapshot as a ``TransactionRow`` followed by record slices."""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from raftcache.operations import REDIS_PREFIXES
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Record
from raftcache.store.state.open_transactions import OpenTransaction

from .format import ABSENT, ReplacedPages, TransactionRow


class TransactionCopy(NamedTuple):
    """A transaction at the start of a snapshot. In version 8, ``element_growth`` is None."""

    row: TransactionRow
    element_growth: int | None
    replaced_bytes: dict[bytes, int]
    staged: dict[bytes, Record | None]
    pre_images: dict[bytes, Record | None]
    messages: list[tuple[bytes, Record]]
    expired: dict[bytes, None]

    def items(self) -> Iterator[tuple[bytes, Record]]:
        """Return its keys and records, in the order in which they are stored."""
        items = chain(
            self.staged.items(), self.pre_images.items(), self.messages, self.expired.items()
        )
        return ((key, record or ABSENT) for key, record in items)

    def collections(self) -> list[Collection]:
        """Return the collections among the staged records and the pre-images."""
        records = filter(None, chain(self.staged.values(), self.pre_images.values()))
        return [record.value for record in records if type(record.value) is Collection]


def copy_of(transaction: OpenTransaction) -> TransactionCopy:
    """Return a transaction as it is now."""
    row = TransactionRow(
        0,
        transaction.number,
        transaction.databases,
        transaction.is_read_only,
        transaction.time_ms,
        transaction.renewed_ms,
        [
            (size, transaction.reserved.get(prefix, 0))
            for prefix, size in transaction.growth.items()
        ],
        transaction.written_bytes,
        transaction.pre_image_bytes,
        transaction.has_waiters,
        len(transaction.staged),
        len(transaction.pre_images),
    )
    return TransactionCopy(
        row,
        transaction.element_growth if transaction.counts_pages else None,
        transaction.replaced_bytes.copy(),
        transaction.staged.copy(),
        transaction.pre_images.copy(),
        transaction.messages.copy(),
        transaction.expired.copy(),
    )


class TransactionLoader:
    """Restores one transaction."""

    def __init__(self, row: TransactionRow) -> None:
        self._row = row
        sizes = dict(zip(map(REDIS_PREFIXES.__getitem__, row.databases), row.sizes, strict=True))
        self.transaction = OpenTransaction(
            row.transaction,
            row.databases,
            row.is_read_only,
            row.time_ms,
            row.renewed_ms,
            {prefix: growth for prefix, (growth, _) in sizes.items()},
            {prefix: reserved for prefix, (_, reserved) in sizes.items()},
            row.written_bytes,
            row.pre_image_bytes,
            row.has_waiters,
        )

    def add_replaced(self, made: ReplacedPages) -> None:
        """Load the next sizes of replaced pages."""
        self.transaction.counts_pages = True
        self.transaction.element_growth = made.element_growth
        self.transaction.replaced_bytes.update(made.sizes)

    def add(self, keys: list[bytes], records: list[Record]) -> None:
        """Load the next records, in this order: staged, pre-images, messages and expired keys."""
        transaction = self.transaction
        transaction.unindexed.update(keys)
        for key, record in zip(keys, records, strict=True):
            found = record if record.mod_rev else None
            if len(transaction.staged) < self._row.staged_count:
                transaction.staged[key] = found
            elif len(transaction.pre_images) < self._row.pre_image_count:
                transaction.pre_images[key] = found
            elif found is None:
                transaction.expired[key] = None
            else:
                transaction.messages.append((key, record))
