"""The keys of the last changes, without values, so that they reach further back than the history.

A reader whose revision has left the history can go on if these show that it missed nothing. They
are not in snapshots and may differ between servers, so the result of a command never depends on
them.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from .records import SET, Change, Span

BYTES_MAX: Final = 8 * 1024 * 1024
"""The memory for them. The oldest eighth is dropped when it is used up."""
OVERHEAD_BYTES: Final = 64
"""The memory of a change besides its key."""


class ChangedKeys:
    """The revision, key and kind of each of the last changes, in order."""

    def __init__(self) -> None:
        self._revs = array("Q")
        self._keys: list[bytes] = []
        self._kinds = bytearray()
        self._size_bytes = 0

    def append(self, rev: int, key: bytes, kind: int) -> None:
        """Add a change."""
        self._revs.append(rev)
        self._keys.append(key)
        self._kinds.append(kind)
        self._size_bytes += OVERHEAD_BYTES + len(key)

    def append_all(self, first_rev: int, keys: Sequence[bytes], kind: int) -> None:
        """Add changes that have a revision each."""
        self._revs.extend(range(first_rev, first_rev + len(keys)))
        self._keys += keys
        self._kinds += bytes([kind]) * len(keys)
        self._size_bytes += OVERHEAD_BYTES * len(keys) + sum(map(len, keys))

    def trim(self) -> None:
        """Drop whole revisions if they take too much memory. The last revision must be complete."""
        while self._size_bytes > BYTES_MAX:
            self.forget(self._revs[len(self._revs) // 8])

    def forget(self, up_to: int) -> None:
        """Drop the changes up to this revision."""
        count = bisect_right(self._revs, up_to)
        self._size_bytes -= OVERHEAD_BYTES * count + sum(map(len, self._keys[:count]))
        del self._revs[:count], self._keys[:count], self._kinds[:count]

    def set_after(self, rev: int) -> list[bytes]:
        """Return the keys that were set after a revision, in order, as far as they are kept."""
        first = bisect_right(self._revs, rev)
        changes = zip(self._keys[first:], self._kinds[first:], strict=True)
        return [key for key, kind in changes if kind == SET]

    def find(self, span: Span, from_rev: int, to_rev: int) -> list[Change] | None:
        """Return the changes in ``span`` from one revision to another, without previous records.

        None: not all of these revisions are kept.
        """
        revs, start, end = self._revs, span.start, span.end
        if not revs or from_rev < revs[0]:
            return None
        first = bisect_left(revs, from_rev)
        keys = self._keys[first : bisect_right(revs, to_rev)]
        return [
            Change(revs[position], key, None, self._kinds[position])
            for position, key in enumerate(keys, first)
            if start <= key and (end is None or key < end)
        ]
