"""Adds to lists, and searches and edits them by position."""

from collections.abc import Iterator
from itertools import islice
from sys import maxsize
from typing import Final

from raftcache.common.process.progress import report_progress

from .actions import Find, Insert, Push, RemoveEqual, Replace, Trim
from .outcome import Outcome
from .pages import Gap, items_of, pages_filled_from_the_end, pages_with
from .reads import ITEM_BYTES, select
from .tree import (
    GapError,
    Node,
    Path,
    leaves_of,
    page_at_rank,
    replaced,
    wanted_from,
    with_pages_replaced,
    without_ranks,
)
from .values import Collection

_FIRST_SEARCHED: Final = 256


def push(collection: Collection, action: Push) -> tuple[Collection, Outcome]:
    """Add elements at one end."""
    root = collection.root
    if not action.elements or (root is None and action.if_exists):
        return collection, collection.outcome()
    path: Path = []
    items = []
    if root is not None:
        path, page, _ = page_at_rank(root, 0 if action.left else root.count - 1)
        items = items_of(page.data)
    if action.left:
        pages = pages_filled_from_the_end(action.elements[::-1] + items)
    else:
        pages = pages_with(items + action.elements, 1, fill=True)
    after = collection.with_root(replaced(path, pages))
    return after, after.outcome(len(action.elements))


def trim(collection: Collection, action: Trim) -> tuple[Collection, Outcome]:
    """Keep only a range."""
    root, start, stop = select(collection, action.ranks)
    if root is not None:
        root = without_ranks(root, stop, root.count, 1) if start < stop else None
    after = Collection(collection.type, root and without_ranks(root, 0, start, 1))
    return after, after.outcome(collection.length - after.length)


def replace(collection: Collection, action: Replace) -> tuple[Collection, Outcome]:
    """Replace the element at a rank."""
    rank = action.rank + collection.length if action.rank < 0 else action.rank
    if collection.root is None or not 0 <= rank < collection.length:
        return collection, collection.outcome()
    path, page, start = page_at_rank(collection.root, rank)
    items = items_of(page.data)
    items[rank - start] = action.element
    after = collection.with_root(replaced(path, pages_with(items, 1)))
    return after, after.outcome(1)


def insert(collection: Collection, action: Insert) -> tuple[Collection, Outcome]:
    """Insert an element before or after the first occurrence of the pivot."""
    rank = next(_matches(collection.root, action.pivot, reverse=False), None)
    if collection.root is None or rank is None:
        return collection, collection.outcome()
    path, page, start = page_at_rank(collection.root, rank)
    items = items_of(page.data)
    items.insert(rank - start + action.after, action.element)
    after = collection.with_root(replaced(path, pages_with(items, 1)))
    return after, after.outcome(1)


def remove_equal(collection: Collection, action: RemoveEqual) -> tuple[Collection, Outcome]:
    """Remove occurrences of an element."""
    root = collection.root
    remaining = _at_most(action.limit)
    if root is None or not remaining:
        return collection, collection.outcome()
    changes = {}
    for examined, items in _pages_containing(root, action.element, reverse=action.reverse):
        kept = _without_first(items, action.element, remaining)
        start = root.count - examined - len(items) if action.reverse else examined
        changes[start] = pages_with(kept[::-1] if action.reverse else kept, 1)
        remaining -= len(items) - len(kept)
        if not remaining:
            break
    after = collection.with_root(with_pages_replaced(root, changes))
    return after, after.outcome(collection.length - after.length)


def _without_first(items: list[bytes], element: bytes, count: int) -> list[bytes]:
    """Return the items without the first ``count`` occurrences of an element."""
    if count > 1 and items.count(element) <= count:
        return [item for item in items if item != element]
    kept = items.copy()
    for _ in range(count):
        kept.remove(element)
    return kept


def find(collection: Collection, action: Find, room_bytes: int) -> Outcome:
    """Return the ranks of an element."""
    matches = _matches(
        collection.root, action.element, _at_most(action.examined_max), reverse=action.reverse
    )
    fitting = max(room_bytes // ITEM_BYTES, 1)
    later = islice(matches, _at_most(action.offset), None)
    ranks = list(islice(later, min(_at_most(action.limit), fitting + 1)))
    return collection.outcome(len(ranks), numbers=ranks[:fitting], more=len(ranks) > fitting)


def _at_most(limit: int | None) -> int:
    return maxsize if limit is None else min(limit, maxsize)


def _matches(
    root: Node | None, element: bytes, examined_max: int = maxsize, *, reverse: bool
) -> Iterator[int]:
    """Yield the ranks of an element."""
    if root is None:
        return
    for examined, items in _pages_containing(root, element, examined_max, reverse=reverse):
        for position, item in enumerate(items[: examined_max - examined], examined):
            if item == element:
                yield root.count - 1 - position if reverse else position


def _pages_containing(
    root: Node, element: bytes, examined_max: int = maxsize, *, reverse: bool
) -> Iterator[tuple[int, list[bytes]]]:
    """Yield (elements skipped so far, items of the page) for each page that contains ``element``.

    With ``reverse``, pages and items come last to first. The searched range doubles at each gap, so
    a partial copy fetches little more than it needs.
    """
    examined = 0
    for leaf in leaves_of(root, reverse=reverse):
        if examined >= examined_max:
            return
        if isinstance(leaf, Gap):
            count = min(examined + _FIRST_SEARCHED, leaf.count, examined_max - examined)
            start = leaf.count - count if reverse else 0
            raise GapError([wanted_from(leaf, start, start + count)])
        # Searching the data is many times faster than decoding it.
        if leaf.data.find(element) >= 0 and element in (items := items_of(leaf.data)):
            yield examined, items[::-1] if reverse else items
        examined += leaf.count
        report_progress()
