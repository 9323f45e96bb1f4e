"""Keeps the collections that clients read in parts, so that all parts show one revision.

A collection never changes, so keeping it takes memory only as far as writers replace its pages.
This is no replicated state: a reader that finds its collection gone begins again.
"""

from typing import Final

import msgspec

from ..collections.values import Collection

IDLE_MS: Final = 10_000
"""How long a collection is kept after a part was read."""
READERS_MAX: Final = 1_000
KEPT_BYTES_MAX: Final = 256 * 1024 * 1024
"""From this size of all kept collections on, no other is added. Shared pages count for each."""


class _Kept(msgspec.Struct, gc=False):
    collection: Collection
    mod_rev: int
    until_ms: int


class KeptCollections:
    """The collections of readers, each of which has a number that it has drawn."""

    def __init__(self) -> None:
        self._kept: dict[tuple[int, bytes], _Kept] = {}

    def find(self, reader: int, key: bytes, mod_rev: int) -> Collection | None:
        """Return the collection of a reader; None: it is not kept."""
        kept = self._kept.get((reader, key))
        return kept.collection if kept is not None and kept.mod_rev == mod_rev else None

    def keep(
        self, reader: int, key: bytes, mod_rev: int, collection: Collection, now_ms: int
    ) -> bool:
        """Keep a collection for a reader, or keep it longer; False: there is no room."""
        if (reader, key) not in self._kept:
            sizes = {
                (other, kept.mod_rev): len(kept.collection)
                for (_, other), kept in self._kept.items()
            }
            is_full = (key, mod_rev) not in sizes and sum(sizes.values()) >= KEPT_BYTES_MAX
            if is_full or len(self._kept) >= READERS_MAX:
                return False
        self._kept[reader, key] = _Kept(collection, mod_rev, now_ms + IDLE_MS)
        return True

    def release(self, reader: int, key: bytes) -> None:
        """Stop keeping the collection of a reader, if there is one."""
        self._kept.pop((reader, key), None)

    def expire(self, now_ms: int) -> None:
        """Release the collections whose readers have not come back."""
        if self._kept:
            self._kept = {name: kept for name, kept in self._kept.items() if kept.until_ms > now_ms}
