"""The keys that the eviction policy may evict, from which the leader draws its samples.

Usually these are most of the keys, and the lists of the store serve. If pinned, bound and protected
keys (``cache.never_evict``) are the large majority, a sample of those lists would have hardly any.
Then each node keeps an index of the others. It is built in steps once the cache is half full, and
follows every change. The leader does the same for a large transaction that has staged most of the
evictable keys (``staged_keys``).
"""

from collections.abc import Iterable, Sequence
from itertools import filterfalse
from typing import Final

from raftcache.node.context import NodeContext
from raftcache.store.model.records import KeySummary
from raftcache.store.state.containers import OrderedKeys

from .staged_keys import StagedKeys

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
        """The index lacks keys after this key; None: the index is complete."""
        self._staged: dict[int, StagedKeys] = {}
        """The transactions that have needed evictions, by their numbers."""

    def summarize(self, keys: Iterable[bytes]) -> list[KeySummary]:
        """Return the evictable keys among the given keys."""
        store = self._node.store
        timed = self.is_volatile
        if prefixes := self._node.limits.protected_prefixes:
            keys = [key for key in keys if not key.startswith(prefixes)]
        if store.keyspace.table.pinned_bytes and not timed:
            keys = filterfalse(store.is_pinned, keys)
        return store.keyspace.table.summarize_non_ephemeral(keys, timed=timed)

    def staged_by(self, number: int) -> StagedKeys | None:
        """Return the keys that a large transaction has staged; None: it is not open."""
        self._forget_outdated()
        transaction = self._node.store.keyspace.transactions.get(number)
        if transaction is None:
            return None
        if number not in self._staged:
            self._staged[number] = StagedKeys(transaction, self.summarize)
            self._follow_changes()
        self._staged[number].update()
        return self._staged[number]

    def unstaged(self, skipped: Iterable[StagedKeys]) -> OrderedKeys | None:
        """Return the evictable keys that a transaction has not staged, if they are rare."""
        for staged in skipped:
            evictable = self._node.store.keyspace.table.count_evictable(timed=self.is_volatile)
            is_sparse = evictable - len(staged.sizes) < SHARE_MIN * evictable
            if staged.unstaged is None and is_sparse:
                staged.index_unstaged(self.lists()[0])
            if staged.unstaged is not None:
                return staged.unstaged
        return None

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
        self._forget_outdated()
        store.keyspace.table.protect(self._node.limits.protected_prefixes, COUNTED_KEYS)
        count = store.keyspace.count_keys(timed=timed)
        evictable = store.keyspace.table.count_evictable(timed=timed)
        if evictable >= 2 * SHARE_MIN * count:
            self._index = self._cursor = None
        is_sparse = count > SCANNED_KEYS and evictable < SHARE_MIN * count
        if self._index is None and is_needed and is_sparse:
            self._index, self._cursor = OrderedKeys(), b""
        self._follow_changes()
        if self._index is not None and self._cursor is not None:
            keys = store.keyspace.keys_after(self._cursor, SCANNED_KEYS)
            self._update_index(self._index, keys)
            self._cursor = keys[-1] if keys and len(self._index) < evictable else None
        return self._cursor is None or evictable >= SHARE_MIN / 2 * count

    @property
    def is_building(self) -> bool:
        """Whether the index needs further calls of :meth:`update`."""
        return self._cursor is not None

    @property
    def is_volatile(self) -> bool:
        """Whether the policy evicts only keys that expire."""
        return self._node.limits.eviction.startswith("volatile")

    def _forget_outdated(self) -> None:
        """Forget the transactions that have ended, and everything after a change of the source."""
        source = (self._node.store, self.is_volatile, self._node.limits.never_evict)
        if self._source != source:
            self._source[0].keyspace.on_keys_changed = None
            self._source = source
            self._index = self._cursor = None
            self._staged = {}
        elif self._staged:
            self._staged = {each.transaction.number: each for each in self._open_staged()}

    def _open_staged(self) -> list[StagedKeys]:
        transactions = self._node.store.keyspace.transactions
        return [
            staged
            for number, staged in self._staged.items()
            if transactions.get(number) is staged.transaction
        ]

    def _follow_changes(self) -> None:
        is_needed = self._index is not None or self._staged
        self._node.store.keyspace.on_keys_changed = self._on_changed if is_needed else None

    def _on_changed(self, keys: Sequence[bytes]) -> None:
        if self._index is not None:
            self._update_index(self._index, keys)
        for staged in self._open_staged() if self._staged else ():
            staged.on_changed(keys)

    def _update_index(self, index: OrderedKeys, keys: Sequence[bytes]) -> None:
        evictable = {key for _, _, key in self.summarize(keys)}
        for key in keys:
            if key not in evictable:
                index.discard(key)
            elif key not in index:
                index.add(key)
