"""Pins a snapshot of each collection that is read in chunks, so all chunks show one revision.

Collections are immutable, so a pinned snapshot takes memory only for the pages that writers
replace. Pinned snapshots are not replicated: a reader whose snapshot is gone starts again.
"""

from typing import Final

import msgspec

from raftcache.store.collections.values import Collection

IDLE_MS: Final = 10_000
"""How long a snapshot stays pinned after a chunk was read."""
READERS_MAX: Final = 1_000
PINNED_BYTES_MAX: Final = 256 * 1024 * 1024
"""No snapshot is added once the total reaches this size. Shared pages count for each snapshot."""


class _Snapshot(msgspec.Struct, gc=False):
    collection: Collection
    mod_rev: int
    until_ms: int


class PinnedSnapshots:
    """The pinned snapshots of all readers. Each reader chooses a number that identifies it."""

    def __init__(self) -> None:
        self._snapshots: dict[tuple[int, bytes], _Snapshot] = {}

    def find(self, reader: int, key: bytes, mod_rev: int) -> Collection | None:
        """Return a reader's snapshot at this revision, or None if it is not pinned."""
        snapshot = self._snapshots.get((reader, key))
        return snapshot.collection if snapshot is not None and snapshot.mod_rev == mod_rev else None

    def pin(
        self, reader: int, key: bytes, mod_rev: int, collection: Collection, now_ms: int
    ) -> bool:
        """Pin a snapshot for a reader or extend its deadline. Return False at a limit."""
        if (reader, key) not in self._snapshots:
            sizes = {
                (other, snapshot.mod_rev): len(snapshot.collection)
                for (_, other), snapshot in self._snapshots.items()
            }
            is_full = (key, mod_rev) not in sizes and sum(sizes.values()) >= PINNED_BYTES_MAX
            if is_full or len(self._snapshots) >= READERS_MAX:
                return False
        self._snapshots[reader, key] = _Snapshot(collection, mod_rev, now_ms + IDLE_MS)
        return True

    def release(self, reader: int, key: bytes) -> None:
        """Release a reader's snapshot, if it has one."""
        self._snapshots.pop((reader, key), None)

    def expire(self, now_ms: int) -> None:
        """Release the snapshots that have not been read for ``IDLE_MS``."""
        if self._snapshots:
            self._snapshots = {
                name: snapshot
                for name, snapshot in self._snapshots.items()
                if snapshot.until_ms > now_ms
            }
