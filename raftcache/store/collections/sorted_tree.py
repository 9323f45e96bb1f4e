"""Searches and changes a tree whose elements are keys with values, in the order of the keys."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias

from ...common.progress import report_progress, with_progress
from .actions import Wanted
from .pages import Gap, items_of, pages_with
from .tree import GapError, Node, Path, key_after, leaf_at_key, replaced

Decide: TypeAlias = Callable[[bytes, bytes | None], bytes | None]
"""Gets a key and its value, and returns its next value. None stands for a missing key."""


def rank_of(root: Node, key: bytes) -> int:
    """Return the number of keys before ``key``."""
    _, items, start = _page_for(root, [key], 0)
    return start + bisect_left(items[::2], key)


def look_up(root: Node | None, keys: Sequence[bytes]) -> Iterator[tuple[bytes, int, bytes]]:
    """Yield each key that exists, in order, with its rank and its value."""
    keys = sorted(keys)
    position = 0
    while root is not None and position < len(keys):
        path, items, start = _page_for(root, keys, position)
        end = _end_of_page(keys, position, key_after(path))
        present = items[::2]
        for key in with_progress(keys[position:end]):
            index = bisect_left(present, key)
            if index < len(present) and present[index] == key:
                yield key, start + index, items[2 * index + 1]
        position = end
        report_progress()


def updated(root: Node | None, keys: Sequence[bytes], decide: Decide) -> Node | None:
    """Return the tree with the values that ``decide`` gives to distinct, sorted keys.

    Each page is rewritten at most once. If no value changes, the result is ``root`` itself.
    """
    position = 0
    while position < len(keys):
        path, items, _ = ([], [], 0) if root is None else _page_for(root, keys, position)
        next_key = key_after(path)
        end = _end_of_page(keys, position, next_key)
        is_append = next_key is None and (not items or items[-2] < keys[position])
        if _update_items(items, keys[position:end], decide):
            root = replaced(path, pages_with(items, 2, fill=is_append))
        position = end
        report_progress()
    return root


def _update_items(items: list[bytes], keys: Sequence[bytes], decide: Decide) -> bool:
    """Change the items of a page in place, and return whether there was any change."""
    present = items[::2]
    original_length = len(items)
    is_changed = False
    for key in with_progress(keys):
        index = bisect_left(present, key)
        exists = index < len(present) and present[index] == key
        position = 2 * index + len(items) - original_length
        old = items[position + 1] if exists else None
        new = decide(key, old)
        if new != old:
            items[position : position + 2 * exists] = () if new is None else (key, new)
            is_changed = True
    return is_changed


def _end_of_page(keys: Sequence[bytes], position: int, next_key: bytes | None) -> int:
    return len(keys) if next_key is None else bisect_left(keys, next_key, position)


def _page_for(root: Node, keys: Sequence[bytes], position: int) -> tuple[Path, list[bytes], int]:
    """Return the path, the items and the first rank of the page for ``keys[position]``.

    Raises:
        GapError: The page is missing. The pages for all later keys are wanted with it.
    """
    path, leaf, start = leaf_at_key(root, keys[position])
    if not isinstance(leaf, Gap):
        return path, items_of(leaf.data), start
    leaves = [(key, leaf_at_key(root, key)[1]) for key in keys[position:]]
    raise GapError(
        [
            Wanted(gap.tree, gap.start, gap.start + gap.count, key)
            for key, gap in leaves
            if isinstance(gap, Gap)
        ]
    )
