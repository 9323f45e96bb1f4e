"""Chooses the keys to evict. The leader decides; the log carries out its decision (§2).

- The leader estimates which keys were used least recently. The eviction is a command in the log,
  ``Evict(key, mod_rev)``, which does nothing if the key was written since. So all servers evict the
  same keys at the same point, and the limit of a server is not part of the replicated state.
- Like Redis, the leader samples a few keys and evicts the one that was unused for longest. The cost
  does not depend on the number of keys.
- Keys that are bound to a session are never evicted.
"""

from collections.abc import Iterable
from random import Random
from typing import Final

from ...store.commands import Evict
from ...store.records import Record
from ..context import NodeContext
from ..maintenance.maintenance import LruEstimate

SAMPLE_SIZE: Final = 5
"""How many keys are sampled for each eviction."""
RUN_MAX: Final = 32
"""If many keys must go, up to so many neighbours are sampled at once, which is faster."""
SCAN_SIZE: Final = 256
"""How many keys are examined in order if none of a sample may be evicted."""
EXAMINED_MAX: Final = 5_000
"""How many keys one turn examines. It evicts about a fifth of them."""
EVICTIONS_MAX: Final = 4_000
"""No more keys are chosen while so many evictions are not yet applied."""


class Evictor:
    """Chooses keys to evict, and remembers them until their eviction is applied."""

    def __init__(self, node: NodeContext, recency: LruEstimate) -> None:
        self._node = node
        self._recency = recency
        self._random = Random(node.server_id)
        self._going: dict[bytes, int] = {}
        """The size of each chosen key."""
        self._going_bytes = 0
        self._examined = 0
        self._scan_position = 0

    def begin_turn(self) -> None:
        """Allow the work of one more turn."""
        self._examined = 0

    def evictable_bytes(self, kept: Iterable[bytes] = ()) -> int:
        """Return the size of the keys that may still be chosen, except for ``kept``."""
        if self._node.limits.eviction == "none":
            return 0
        unbound = self._node.store.unbound_bytes(timed=self._is_volatile)
        kept_bytes = sum([self._size(key, record) for key, record in self._evictable(kept)])
        return max(0, unbound - self._going_bytes - kept_bytes)

    def choose(self, bytes_min: int, kept: set[bytes]) -> tuple[list[Evict], int]:
        """Return evictions that free so many bytes, and their size; fewer if the turn is over.

        Assumes that some keys may be evicted. Those in ``kept`` stay.
        """
        found: list[Evict] = []
        freed = 0
        while (
            freed < bytes_min and self._examined < EXAMINED_MAX and len(self._going) < EVICTIONS_MAX
        ):
            for key, record in self._least_recent(1 + min(RUN_MAX - 1, len(found) // 8), kept):
                size = self._going[key] = self._size(key, record)
                found.append(Evict(key, record.mod_rev))
                freed += size
                if freed >= bytes_min:
                    break
        self._going_bytes += freed
        return found, freed

    def forget(self, evictions: list[Evict]) -> None:
        """Forget evictions that were applied, or never will be."""
        self._going_bytes -= sum([self._going.pop(eviction.key) for eviction in evictions])

    @property
    def _is_volatile(self) -> bool:
        return self._node.limits.eviction == "volatile-lru"

    def _least_recent(self, wanted: int, kept: set[bytes]) -> list[tuple[bytes, Record]]:
        """Return up to so many of the least recently used keys of a sample."""
        count = self._node.store.count_keys(timed=self._is_volatile)
        positions = [self._random.randrange(count) for _ in range(SAMPLE_SIZE)]
        found = self._sample(positions, wanted, kept)
        if not found:
            # A scan finds the last evictable keys among any number of others.
            position = self._scan_position if self._scan_position < count else 0
            found = self._sample([position], SCAN_SIZE, kept)
            self._scan_position = position if found else position + SCAN_SIZE
        last_use = self._recency.of
        found.sort(key=lambda item: last_use(*item))
        return found[:wanted]

    def _sample(
        self, positions: list[int], length: int, kept: set[bytes]
    ) -> list[tuple[bytes, Record]]:
        """Return the evictable keys among ``length`` keys from each position."""
        keys_at, timed = self._node.store.keys_at, self._is_volatile
        keys = [key for position in positions for key in keys_at(position, length, timed=timed)]
        self._examined += len(keys)
        return self._evictable([key for key in dict.fromkeys(keys) if key not in kept])

    def _evictable(self, keys: Iterable[bytes]) -> list[tuple[bytes, Record]]:
        """Return those of these keys that may be chosen, with their records."""
        find, going, any_key = self._node.store.find, self._going, not self._is_volatile
        return [
            (key, record)
            for key in keys
            if (record := find(key)) is not None
            and not record.session
            and (any_key or record.deadline_ms)
            and key not in going
        ]

    def _size(self, key: bytes, record: Record) -> int:
        return self._node.store.record_bytes(key, len(record.value), timed=bool(record.deadline_ms))
