"""Stores each open transaction in a snapshot as a ``TransactionRow`` followed by record slices."""

from collections.abc import Iterator
from itertools import chain

from ...operations import REDIS_PREFIXES
from ..model.records import Record
from ..state.open_transactions import OpenTransaction
from .format import ABSENT, TransactionRow


def copy_of(transaction: OpenTransaction) -> tuple[TransactionRow, Iterator[tuple[bytes, Record]]]:
    """Return the row and the records of a transaction as they are now."""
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
    staged, pre_images = transaction.staged.copy(), transaction.pre_images.copy()
    items = chain(staged.items(), pre_images.items(), transaction.messages.copy())
    return row, ((key, record or ABSENT) for key, record in items)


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

    def add(self, keys: list[bytes], records: list[Record]) -> None:
        """Load the next records. Staged records come first, then pre-images, then messages."""
        transaction = self.transaction
        transaction.unindexed.update(keys)
        for key, record in zip(keys, records, strict=True):
            found = record if record.mod_rev else None
            if len(transaction.staged) < self._row.staged_count:
                transaction.staged[key] = found
            elif len(transaction.pre_images) < self._row.pre_image_count:
                transaction.pre_images[key] = found
            else:
                transaction.messages.append((key, record))
