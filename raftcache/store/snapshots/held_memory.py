"""Counts the memory that stays allocated only because a snapshot keeps pre-images.

The pre-image of a collection shares most pages with the live collection. As for large transactions,
only the replaced pages count. Unlike their count, this count need not be the same on all nodes. So
it is brought up to date when it is read, and a page that is rewritten often counts only once.
"""

from dataclasses import dataclass
from typing import Final

from raftcache.store.collections.values import Collection, replaced_bytes
from raftcache.store.model.records import COPIED_BYTES_MAX, Value
from raftcache.store.state.open_transactions import PRE_IMAGE_OVERHEAD_BYTES
from raftcache.store.state.table import RecordTable

RECOUNT_PERCENT: Final = 150
"""A value is compared with its pre-image again when its count has grown to this percentage."""


class HeldMemory:
    """The memory of the pre-images of one snapshot, without what they share with ``table``."""

    def __init__(self, table: RecordTable) -> None:
        self._table = table
        self._size_bytes = 0
        self._large: dict[bytes, _LargePreImage] = {}
        self._changed: set[bytes] = set()
        """The keys of large pre-images whose live values have changed since the last count."""

    def add(self, key: bytes, value: Value) -> None:
        """Count a new pre-image."""
        self._size_bytes += PRE_IMAGE_OVERHEAD_BYTES + len(key)
        if len(value) > COPIED_BYTES_MAX:
            self._large[key] = _LargePreImage(value, live=value)
            self._changed.add(key)
        else:
            self._size_bytes += len(value)

    def remove(self, key: bytes, value: Value) -> None:
        """Stop counting a pre-image."""
        large = self._large.pop(key, None)
        self._changed.discard(key)
        value_bytes = len(value) if large is None else large.held_bytes
        self._size_bytes -= PRE_IMAGE_OVERHEAD_BYTES + len(key) + value_bytes

    def on_change(self, key: bytes) -> None:
        """Record that a key, which may have a pre-image, has changed again."""
        if key in self._large:
            self._changed.add(key)

    def count(self) -> int:
        """Return the memory in bytes. It is at most ``RECOUNT_PERCENT`` of the exact amount."""
        while self._changed:
            key = self._changed.pop()
            large = self._large[key]
            record = self._table.get(key)
            self._size_bytes -= large.held_bytes
            large.follow(None if record is None else record.value)
            self._size_bytes += large.held_bytes
        return self._size_bytes


@dataclass(slots=True)
class _LargePreImage:
    """A value that may share memory with the live value of its key."""

    value: Value
    live: Value | None
    """The live value at the last count."""
    held_bytes: int = 0
    exact_bytes: int = 0
    """The result of the last comparison with ``value``."""

    def follow(self, live: Value | None) -> None:
        """Count what the live value has replaced since the last call.

        That may include pages that are newer than the pre-image. Only a comparison with the
        pre-image shows it, but its time grows with all changes so far.
        """
        replaced = 0 if self.live is None else _unshared_bytes(self.live, live)
        self.live = live
        self.held_bytes = min(self.held_bytes + replaced, len(self.value))
        if 100 * self.held_bytes > RECOUNT_PERCENT * self.exact_bytes:
            self.held_bytes = self.exact_bytes = _unshared_bytes(self.value, live)


def _unshared_bytes(before: Value, after: Value | None) -> int:
    if isinstance(before, Collection) and isinstance(after, Collection):
        return replaced_bytes(before, after)
    return 0 if before is after else len(before)
