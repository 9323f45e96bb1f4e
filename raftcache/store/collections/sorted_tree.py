"""Searches and updates a tree of key-value pairs that is sorted by key."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, TypeAlias

from raftcache.common.process.progress import report_progress, with_progress

from . import splices
from .actions import Wanted
from .pages import Gap, Page, items_of, pages_with
from .tree import (
    GapError,
    Node,
    Path,
    first_rank,
    key_after,
    leaf_at_key,
    replaced,
    tree_of,
    with_children_replaced,
    with_page,
)

Decide: TypeAlias = Callable[[bytes, bytes | None], bytes | None]
"""Takes a key and its old value, and returns the new value. None means that the key is absent."""
_Splice: TypeAlias = Callable[[Page, Sequence[bytes]], Page | None]
"""Changes some keys in the bytes of their page. None leaves the change to ``Decide``."""
_SPLICED_KEYS_MAX: Final = 6
"""With more keys, packing each page again is faster than editing its bytes."""


def rank_of(root: Node, key: bytes) -> int:
    """Return the number of keys before ``key``."""
    path, leaf = leaf_at_key(root, key)
    if isinstance(leaf, Gap):
        raise GapError(missing_pages(root, [key]))
    # A page with one element may be very large, and is not read.
    keys = [leaf.first] if leaf.count == 1 else items_of(leaf.data)[::2]
    return first_rank(path) + bisect_left(keys, key)


def look_up(root: Node | None, keys: Sequence[bytes]) -> Iterator[tuple[bytes, int, bytes]]:
    """Yield each key that exists, in order, with its rank and its value."""
    keys = sorted(keys)
    position = 0
    while root is not None and position < len(keys):
        path, items = _page_for(root, keys, position)
        start = first_rank(path)
        end = _end_of_page(keys, position, key_after(path))
        present = items[::2]
        for key in with_progress(keys[position:end]):
            index = bisect_left(present, key)
            if index < len(present) and present[index] == key:
                yield key, start + index, items[2 * index + 1]
        position = end
        report_progress()


def value_of(root: Node | None, key: bytes) -> bytes | None:
    """Return the value of one key, or None if the key is missing."""
    if root is None:
        return None
    _, leaf = leaf_at_key(root, key)
    if type(leaf) is Page and splices.can_splice(leaf, key):
        found = splices.find(leaf, key)
        return None if found is None else found[2]
    _, items = _page_for(root, [key], 0)
    return _search(items, key)[1]


def values_of(root: Node | None, keys: Sequence[bytes]) -> dict[bytes, bytes]:
    """Return the keys that exist, in order, with their values."""
    if len(keys) != 1:
        return {key: value for key, _, value in look_up(root, keys)}
    value = value_of(root, keys[0])
    return {} if value is None else {keys[0]: value}


def existing_keys(root: Node | None, keys: Sequence[bytes]) -> set[bytes]:
    """Return the keys that exist. A page with one element may be very large, and is not read."""
    keys = sorted(keys)
    existing: set[bytes] = set()
    position = 0
    while root is not None and position < len(keys):
        path, leaf = leaf_at_key(root, keys[position])
        end = _end_of_page(keys, position, key_after(path))
        present = [leaf.first] if leaf.count == 1 else _page_for(root, keys, position)[1][::2]
        existing |= set(keys[position:end]).intersection(present)
        position = end
        report_progress()
    return existing


def with_value(
    root: Node | None, key: bytes, value: bytes | None
) -> tuple[Node | None, bytes | None]:
    """Set one key, or delete it if ``value`` is None. Return the new tree and the old value.

    The tree is the same as :func:`updated` would return.
    """
    if root is not None:
        path, leaf = leaf_at_key(root, key)
        if type(leaf) is Page and splices.can_splice(leaf, key):
            page, old = splices.with_value(leaf, key, value)
            if page is not None:
                return root if page is leaf else with_page(path, page), old
    path, items = ([], []) if root is None else _page_for(root, [key], 0)
    position, old = _search(items, key)
    if value == old:
        return root, old
    is_append = position == len(items) and key_after(path) is None
    end = position if old is None else position + 2
    items[position:end] = () if value is None else (key, value)
    return replaced(path, pages_with(items, 2, fill=is_append)), old


def with_values(root: Node | None, values: dict[bytes, bytes | None]) -> Node | None:
    """Set or delete keys. The tree is the same as :func:`updated` would return."""
    # Splicing a new key unpacks its page to find the place, so it only pays for a few keys.
    pays = len(values) <= _SPLICED_KEYS_MAX or all(new is None for new in values.values())
    splice = partial(_spliced, values) if pays else None
    return updated(root, sorted(values), values.get, splice)


def without_existing(root: Node | None, keys: Sequence[bytes]) -> Node | None:
    """Remove keys that are known to exist. The tree is the same as :func:`updated` would return."""
    return updated(root, keys, absent, splices.without_existing)


def with_key_replaced(root: Node | None, old_key: bytes, key: bytes, value: bytes) -> Node | None:
    """Remove ``old_key`` and add ``key``. The pages are the same as after :func:`updated`."""
    assert root is not None, "the old key exists"
    path, old_leaf = leaf_at_key(root, old_key)
    _, leaf = leaf_at_key(root, key)
    if type(leaf) is Page and leaf is old_leaf:
        items = items_of(leaf.data)
        position = 2 * bisect_left(items[::2], old_key)
        del items[position : position + 2]
        position = 2 * bisect_left(items[::2], key)
        items[position:position] = key, value
        return replaced(path, pages_with(items, 2))
    values = {old_key: None, key: value}
    if type(old_leaf) is Gap or type(leaf) is Gap:  # This asks for both pages at once.
        return with_values(root, values)
    for changed in sorted(values):
        root, _ = with_value(root, changed, values[changed])
    return root


def _search(items: list[bytes], key: bytes) -> tuple[int, bytes | None]:
    """Return the position where a key belongs among the items of a page, and its value or None."""
    report_progress()
    position = 2 * bisect_left(items[::2], key)
    exists = position < len(items) and items[position] == key
    return position, items[position + 1] if exists else None


def updated(
    root: Node | None, keys: Sequence[bytes], decide: Decide, splice: _Splice | None = None
) -> Node | None:
    """Return the tree with new values from ``decide``. ``keys`` must be sorted and distinct.

    Each page and each branch is rewritten at most once. If no value changes, the result is ``root``
    itself. ``splice`` is tried first for each page that has only a few of the keys.
    """
    if root is None:
        return tree_of(_repacked([], keys, decide, is_last=True) or ())
    try:
        nodes = _changed(root, keys, decide, splice, is_last=True) if keys else None
    except GapError:  # Ask for all missing pages at once.
        raise GapError(missing_pages(root, keys)) from None
    return root if nodes is None else tree_of(nodes)


def absent(_key: bytes, _value: bytes | None) -> None:
    """Decide that a key is removed."""


def _changed(
    node: Node, keys: Sequence[bytes], decide: Decide, splice: _Splice | None, *, is_last: bool
) -> Sequence[Node] | None:
    """Return the nodes that replace a subtree, or None. ``is_last`` if no leaf follows it."""
    if isinstance(node, Page):
        if splice and len(keys) <= _SPLICED_KEYS_MAX and (page := splice(node, keys)):
            return None if page is node else (page,)
        return _repacked(items_of(node.data), keys, decide, is_last=is_last)
    if isinstance(node, Gap):
        raise GapError([])
    report_progress()
    firsts = node.firsts
    changes = {}
    start = 0
    while start < len(keys):
        after = bisect_right(firsts, keys[start], 1)
        has_next = after < len(firsts)
        end = bisect_left(keys, firsts[after], start) if has_next else len(keys)
        child, is_last_child = node.children[after - 1], is_last and not has_next
        nodes = _changed(child, keys[start:end], decide, splice, is_last=is_last_child)
        if nodes is not None:
            changes[after - 1] = nodes
        start = end
    return with_children_replaced(node, changes) if changes else None


def _spliced(
    values: Mapping[bytes, bytes | None], page: Page, keys: Sequence[bytes]
) -> Page | None:
    new: Page | None = page
    for key in keys:
        if new is None or not splices.can_splice(new, key):
            return None
        new, _ = splices.with_value(new, key, values[key])
    return new


def _repacked(
    items: list[bytes], keys: Sequence[bytes], decide: Decide, *, is_last: bool
) -> list[Page] | None:
    """Return the pages for the changed items of a page, or None if nothing has changed."""
    report_progress()
    is_append = is_last and (not items or items[-2] < keys[0])
    change = _append_items if is_append else _update_items
    return pages_with(items, 2, fill=is_append) if change(items, keys, decide) else None


def _update_items(items: list[bytes], keys: Sequence[bytes], decide: Decide) -> bool:
    """Change the items of a page in place, and return whether there was any change."""
    present = items[::2]
    count = len(present)
    shift = 0
    is_changed = False
    for key in with_progress(keys):
        index = bisect_left(present, key)
        position = 2 * index + shift
        old = items[position + 1] if index < count and present[index] == key else None
        if (new := decide(key, old)) == old:
            continue
        is_changed = True
        if new is None:
            del items[position : position + 2]
            shift -= 2
        elif old is None:
            items[position:position] = key, new
            shift += 2
        else:
            items[position + 1] = new
    return is_changed


def _append_items(items: list[bytes], keys: Sequence[bytes], decide: Decide) -> bool:
    """Like :func:`_update_items`, for keys that follow all keys of the page."""
    original_length = len(items)
    for key in with_progress(keys):
        if (value := decide(key, None)) is not None:
            items += key, value
    return len(items) > original_length


def _end_of_page(keys: Sequence[bytes], position: int, next_key: bytes | None) -> int:
    return len(keys) if next_key is None else bisect_left(keys, next_key, position)


def _page_for(root: Node, keys: Sequence[bytes], position: int) -> tuple[Path, list[bytes]]:
    """Return the path and the items of the page for ``keys[position]``.

    Raises:
        GapError: The page is missing. The error also lists the missing pages of all later keys.
    """
    path, leaf = leaf_at_key(root, keys[position])
    if not isinstance(leaf, Gap):
        return path, items_of(leaf.data)
    raise GapError(missing_pages(root, keys[position:]))


def missing_pages(root: Node | None, keys: Sequence[bytes]) -> list[Wanted]:
    """Return the pages for these keys that a partial copy lacks."""
    leaves = [(key, leaf_at_key(root, key)[1]) for key in keys] if root else []
    return [
        Wanted(gap.tree, gap.start, gap.start + gap.count, key)
        for key, gap in leaves
        if isinstance(gap, Gap)
    ]
