"""Guesses which keys a script will need after a key that it has not declared.

Scripts often read IDs from a collection, and then use a key such as ``job:ID:logs`` for each ID.
:class:`KeyPatterns` recognizes that, also if the IDs are random. For other keys,
:class:`Neighbours` lists the keys that follow, which also shows which nearby keys do not exist.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable
from itertools import combinations, islice
from typing import Final

from raftcache.client.raw import Operation, Result
from raftcache.gateway.redis.commands.databases import PREFIXES, end_of
from raftcache.gateway.redis.scripts.messages import FETCH_KEYS

from .listings import Bounds, Page

AHEAD_KEYS: Final = 32
"""How many keys the first guess has. Each listing has this many more than the last."""
NEXT_KEYS: Final = 8
LISTED_KEYS_MAX: Final = 256
UNUSED_LISTINGS_MAX: Final = 3
"""Each script may cause this many listings, and one more for each key in a listed range."""
IDS_MIN: Final = 8
"""A reply with fewer elements is not searched for IDs."""
_IDS_MAX: Final = 500_000
_ID_BYTES_MAX: Final = 256
_WORD_BOUNDARY: Final = re.compile(rb"\b|(?<=_)|(?=_)|$")
_BOUNDARIES_MAX: Final = 40


class Blocks:
    """Distinct names in insertion order, which are divided into blocks for prefetching."""

    def __init__(self) -> None:
        self._names: list[bytes] = []
        self.positions: dict[bytes, int] = {}

    def extend(self, names: Iterable[bytes]) -> None:
        """Add the names that are new."""
        for name in names:
            if name not in self.positions:
                self.positions[name] = len(self._names)
                self._names.append(name)

    def around(self, name: bytes, size: int) -> list[bytes]:
        """Return the block that contains a name.

        Blocks do not overlap, so few reads are needed in any access order.
        """
        start = self.positions[name] // size * size
        return self._names[start : start + size]


class KeyPatterns:
    """Predicts key names from the IDs that a script has read from collections.

    For example, a script reads the IDs 7, 8 and 9 from a list, and then uses ``job:7:logs`` and
    ``job:8:logs``. It will probably need ``job:9:logs`` too.
    """

    def __init__(self) -> None:
        self._ids = Blocks()
        self._unindexed: list[bytes] = []
        self._last_reads: dict[tuple[bytes, bytes], tuple[int, int]] = {}
        """The next block size and the last ``used_keys``, per key prefix and suffix.

        The block size doubles whenever the pattern recurs.
        """

    def note(self, elements: list[bytes]) -> None:
        """Remember elements that the script has received, because they may be IDs."""
        if len(elements) >= IDS_MIN and len(self._unindexed) + len(self._ids.positions) < _IDS_MAX:
            self._unindexed += [item for item in elements if len(item) <= _ID_BYTES_MAX]

    def __len__(self) -> int:
        """Return the number of patterns that were seen."""
        return len(self._last_reads)

    def ids_around(self, member: bytes, size: int) -> list[bytes]:
        """Return a block of IDs that contains ``member``, or nothing if it is not an ID."""
        self._index_ids()
        return self._ids.around(member, size) if member in self._ids.positions else []

    def keys_like(self, key: bytes, used_keys: int) -> list[bytes]:
        """Return ``key`` with its ID replaced by each nearby ID, if the pattern was seen before.

        ``used_keys`` counts the keys that scripts have used. If it has hardly grown since the last
        large block, the script skips most IDs, and nothing is predicted.
        """
        self._index_ids()
        if not self._ids.positions or (span := self._find_id(key)) is None:
            return []
        start, end = span
        pattern = before, after = key[:start], key[end:]
        size, used_before = self._last_reads.get(pattern, (0, 0))
        self._last_reads[pattern] = min(2 * size or AHEAD_KEYS, FETCH_KEYS), used_keys
        if not size or (size == FETCH_KEYS and used_keys - used_before < AHEAD_KEYS):
            return []
        return [before + other + after for other in self._ids.around(key[start:end], size)]

    def _index_ids(self) -> None:
        self._ids.extend(self._unindexed)
        self._unindexed.clear()

    def _find_id(self, key: bytes) -> tuple[int, int] | None:
        """Return the start and end of the longest ID in a key's name, or None if it has no ID.

        An ID is an element that the script has read from a collection. For example, after the
        script has popped ``42``, this finds ``42`` in ``job:42:logs``.
        """
        name_start = len(end_of(key))
        matches = islice(_WORD_BOUNDARY.finditer(key, name_start), _BOUNDARIES_MAX)
        spans = combinations([name_start, *(match.start() for match in matches)], 2)
        found = [(start, end) for start, end in spans if key[start:end] in self._ids.positions]
        return max(found, key=lambda span: (span[1] - span[0], span[0]), default=None)


class Neighbours:
    """The prefetched listings of key ranges. The ranges are sorted, and do not overlap."""

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._pages: list[Page] = []
        self._listed: set[bytes] = set()
        self._covered_keys = 0

    def __len__(self) -> int:
        """Return the number of listed keys."""
        return len(self._listed)

    def listing_from(self, key: bytes, script_count: int) -> list[Operation]:
        """Return the read that lists the keys from ``key`` on, unless they are listed already."""
        if not key.startswith(PREFIXES) or self._page_with(key) is not None:
            return []
        if len(self._pages) >= UNUSED_LISTINGS_MAX * script_count + self._covered_keys:
            return []
        position = bisect_right(self._starts, key)
        end = min([end_of(key), *self._starts[position : position + 1]])
        limit = min(AHEAD_KEYS * (script_count + len(self._pages)), LISTED_KEYS_MAX)
        return [{"op": "range", "start": key, "end": end, "keys_only": True, "limit": limit}]

    def learn(self, listing: Operation, result: Result) -> None:
        """Keep the result of a listing."""
        page = Page.of(Bounds(listing["start"], listing["end"]), result)
        position = bisect_right(self._starts, page.span.start)
        self._starts.insert(position, page.span.start)
        self._pages.insert(position, page)
        self._listed.update(page.keys)

    def is_absent(self, key: bytes) -> bool:
        """Return whether a listing has shown that a key does not exist."""
        is_covered = self._page_with(key) is not None
        self._covered_keys += is_covered
        return is_covered and key not in self._listed

    def keys_near(self, key: bytes, used_keys: int) -> list[bytes]:
        """Return the next few listed keys, and further keys with equally long names.

        For example, ``job:18`` is a good guess after ``job:17``. The guess grows with the number of
        keys that the script has used.
        """
        if (page := self._page_with(key)) is None:
            return []
        later = list(page.keys_in(key, page.span.end))
        equally_long = [other for other in later if len(other) == len(key)]
        count = min(max(AHEAD_KEYS, used_keys), FETCH_KEYS)
        return later[:NEXT_KEYS] + equally_long[:count]

    def _page_with(self, key: bytes) -> Page | None:
        position = bisect_right(self._starts, key) - 1
        return (
            self._pages[position] if position >= 0 and self._pages[position].covers(key) else None
        )
