"""Lists keys for scripts, and builds the commit conditions that detect added or deleted keys."""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeAlias

from raftcache.client.raw import Condition, Operation, Result
from raftcache.limits import RANGE_LIMIT_DEFAULT, RANGE_LIMIT_MAX
from raftcache.store.collections.actions import CollectionType

Reader: TypeAlias = Callable[[list[Operation]], list[Result]]
"""Returns the results of operations in the cluster."""


class Bounds(NamedTuple):
    """The keys from ``start`` up to, but not including, ``end``."""

    start: bytes
    end: bytes


class Page(NamedTuple):
    """The sorted keys in a key range, and the highest ``create_rev`` among them."""

    span: Bounds
    keys: list[bytes]
    max_create_rev: int

    @classmethod
    def of(cls, span: Bounds, result: Result) -> "Page":
        """Return the page in the result of listing a span."""
        items = result["items"]
        # End at the last key, because its successor may exceed the maximum key length.
        if result["more"]:
            span = Bounds(span.start, items.pop()["key"])
        newest = max([item["create_rev"] for item in items], default=0)
        return cls(span, [item["key"] for item in items], newest)

    def covers(self, key: bytes) -> bool:
        """Return whether a key is in the span."""
        return self.span.start <= key < self.span.end

    def keys_in(self, start: bytes, end: bytes) -> Iterator[bytes]:
        """Iterate over the keys from ``start`` up to, but not including, ``end``."""
        positions = range(bisect_left(self.keys, start), bisect_left(self.keys, end))
        return map(self.keys.__getitem__, positions)


class Listings:
    """Lists and counts the keys of the cluster. Each range is read once, in large pages."""

    def __init__(self, read: Reader) -> None:
        self._read_all = read
        self.pages: list[Page] = []
        self.counts: dict[Bounds, int] = {}
        self.keys: set[bytes] = set()
        """The keys that were listed."""
        self.types: dict[bytes, CollectionType] = {}
        """The type of each listed key that is a collection."""
        self.key_count = 0
        """The keys of all pages, which may overlap."""

    def first_page(self, span: Bounds, wanted: int) -> Page:
        """Return a page of keys that covers the start of the key range ``span``.

        If no such page is cached, fetch a page, with at least ``wanted`` keys if possible.
        """
        for page in reversed(self.pages):
            if page.covers(span.start):
                return page
        limit = min(max(wanted, RANGE_LIMIT_DEFAULT), RANGE_LIMIT_MAX)
        result = self._read(span, {"keys_only": True, "limit": limit})
        self.pages.append(page := Page.of(span, result))
        items = result["items"]
        self.keys.update(page.keys)
        self.types.update({item["key"]: kind for item in items if (kind := item.get("type"))})
        self.key_count += len(items)
        return page

    def count(self, span: Bounds) -> int:
        """Return the number of keys in a span."""
        if span not in self.counts:
            self.counts[span] = self._read(span, {"count_only": True})["count"]
        return self.counts[span]

    def conditions(self) -> list[Condition]:
        """Return the conditions that all listed and counted ranges are unchanged."""
        conditions = [_counted(span, count) for span, count in self.counts.items()]
        for page in self.pages:
            counted = _counted(page.span, len(page.keys))
            conditions.append({**counted, "max_create_rev": page.max_create_rev})
        return conditions

    def _read(self, span: Bounds, options: Operation) -> Result:
        operation: Operation = {"op": "range", "start": span.start, "end": span.end, **options}
        return self._read_all([operation])[0]


def _counted(span: Bounds, count: int) -> Condition:
    return {"end": span.end, "key": span.start, "field": "count", "cmp": "=", "to": count}
