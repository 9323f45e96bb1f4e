"""Follows the evictable keys that a large transaction has staged.

A transaction evicts none of these keys, so each of its steps needs their total size. A key is
examined when it is staged and when its stored record changes, but not again for each step.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import filterfalse, islice
from typing import Final

from raftcache.common.process.progress import report_progress
from raftcache.store.model.records import KeySummary
from raftcache.store.state.containers import OrderedKeys
from raftcache.store.state.open_transactions import OpenTransaction

EXAMINED_KEYS: Final = 1_000
"""How many keys are examined between two reports of progress."""


class StagedKeys:
    """The staged keys of one transaction. ``summarize`` selects the evictable keys."""

    def __init__(
        self,
        transaction: OpenTransaction,
        summarize: Callable[[Iterable[bytes]], list[KeySummary]],
    ) -> None:
        self.transaction = transaction
        self._summarize = summarize
        self._examined = 0
        """How many staged keys were examined. A transaction only appends to its staged keys."""
        self.sizes: dict[bytes, int] = {}
        """The size of the stored record of each staged key that is evictable."""
        self.size_bytes = 0
        self.unstaged: OrderedKeys | None = None
        """All other evictable keys, once they are too rare to be found by sampling."""
        self.has_unevictable = ((0, 0), False)
        """Caches ``stages_unevictable_key`` for a number of staged keys and their growth."""

    def update(self) -> None:
        """Examine the keys that were staged since the last call. For a new leader, that is all."""
        staged = self.transaction.staged
        new_keys = islice(reversed(staged), len(staged) - self._examined)
        self._examined = len(staged)
        while keys := list(islice(new_keys, EXAMINED_KEYS)):
            self.on_changed(keys)
            report_progress()

    def index_unstaged(self, lists: Iterable[list[bytes]]) -> None:
        """Build :attr:`unstaged` from lists that contain all evictable keys."""
        self.unstaged = OrderedKeys()
        for keys in lists:
            self.on_changed(list(filterfalse(self.transaction.staged.__contains__, keys)))
            report_progress()

    def on_changed(self, keys: Sequence[bytes]) -> None:
        """Examine keys that were staged, or whose stored records have changed."""
        staged, unstaged = self.transaction.staged, self.unstaged
        if unstaged is None:
            keys = list(filter(staged.__contains__, keys))
        evictable = {key: size for _, size, key in self._summarize(keys)} if keys else {}
        for key in keys:
            self.size_bytes -= self.sizes.pop(key, 0)
            if key in evictable and key in staged:
                self.sizes[key] = evictable[key]
                self.size_bytes += evictable[key]
            if unstaged is None:
                continue
            if key in staged or key not in evictable:
                unstaged.discard(key)
            elif key not in unstaged:
                unstaged.add(key)
