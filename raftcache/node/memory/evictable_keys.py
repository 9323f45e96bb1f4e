"""The keys that the eviction policy may evict, from which the leader draws its samples.

Usually these are most of the keys, and the lists of the store serve. If pinned, bound and protected
keys (``cache.never_evict``) are the large majority, a sample of those lists would have hardly any.
Then each node keeps an index of the others. It is built in steps once the cache is half full, and
follows every change.
"""

from collections.abc import Iterable, Sequence
from itertools import filterfalse
from typing import Final

from ...store.model.records import KeySummary
from ...store.state.containers import OrderedKeys
from ..context import NodeContext

SCANNED_KEYS: Final = 1_000
"""How many keys one step examines for the index. Fewer keys than this need none."""
COUNTED_KEYS: Final = 500
"""How many protected keys one step counts, after a start or a change of the setting."""
SHARE_MIN: Final = 1 / 4
"""The index is built if less than this share of the keys is evictable, and dropped at twice it.
Below half of it, evictions wait until the index is complete."""


class EvictableKeys:
    """The keys of a node that are not bound, pinned or protected, and expire if that is needed."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._index: OrderedKeys | None = None
        self._source = (node.store, False, node.limits.never_evict)
        """The store of the index, which a snapshot replaces, and the settings that it follows."""
        self._cursor: bytes | None = None
        """The index lacks keys after this one; None: it is complete."""

    def summarize(self, keys: Iterable[bytes]) -> list[KeySummary]:
        """Return those of these keys that are evictable."""
        store = self._node.store
        timed = self.is_volatile
        if prefixes := self._node.limits.protected_prefixes:
            keys = [key for key in keys if not key.startswith(prefixes)]
        if store.keyspace.table.pinned_bytes and not timed:
            keys = filterfalse(store.is_pinned, keys)
        return store.keyspace.table.summarize_non_ephemeral(keys, timed=timed)

    def lists(self) -> tuple[list[list[bytes]], int]:
        """Return lists with all evictable keys and maybe others, and the length of them all."""
        if self._index is not None and self._cursor is None:
            return self._index.parts(), len(self._index)
        keyspace = self._node.store.keyspace
        timed = self.is_volatile
        return keyspace.key_lists(timed=timed), keyspace.count_keys(timed=timed)

    def update(self, *, is_needed: bool = True) -> bool:
        """Begin, continue or drop the index; return whether :meth:`lists` may be used."""
        store = self._node.store
        timed = self.is_volatile
        source = (store, timed, self._node.limits.never_evict)
        store.keyspace.table.protect(self._node.limits.protected_prefixes, COUNTED_KEYS)
        count = store.keyspace.count_keys(timed=timed)
        evictable = store.keyspace.table.count_evictable(timed=timed)
        if self._source != source or evictable >= 2 * SHARE_MIN * count:
            self._source[0].keyspace.on_keys_changed = None
            self._index = None
            self._cursor = None
            self._source = source
        is_sparse = count > SCANNED_KEYS and evictable < SHARE_MIN * count
        if self._index is None and is_needed and is_sparse:
            self._index, self._cursor = OrderedKeys(), b""
            store.keyspace.on_keys_changed = self._on_changed
        if self._index is not None and self._cursor is not None:
            keys = store.keyspace.keys_after(self._cursor, SCANNED_KEYS)
            self._on_changed(keys)
            self._cursor = keys[-1] if keys and len(self._index) < evictable else None
        return self._cursor is None or evictable >= SHARE_MIN / 2 * count

    @property
    def is_volatile(self) -> bool:
        """Whether the policy evicts only keys that expire."""
        return self._node.limits.eviction.startswith("volatile")

    def _on_changed(self, keys: Sequence[bytes]) -> None:
        index = self._index
        evictable = {key for _, _, key in self.summarize(keys)}
        assert index is not None, "changes are followed only for an index"
        for key in keys:
            if key not in evictable:
                index.discard(key)
            elif key not in index:
                index.add(key)
