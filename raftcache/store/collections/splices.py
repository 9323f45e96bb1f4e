"""Reads or changes one element directly in the data of a page, without packing the page again.

Most functions need a page whose items are joined by separators. The resulting page is identical to
the page that the ``pages`` module would build. If the page must be split or needs another encoding,
a function returns None instead of a page, and the caller falls back to ``pages``.
"""

from bisect import bisect_left
from collections.abc import Sequence
from struct import Struct as Packer
from typing import Final

import msgspec

from . import pages
from .pages import SEPARATOR, Page, Width, first_key, items_of, make_page

_SEPARATOR_BYTE: Final = SEPARATOR[0]
_SHORT_BYTES: Final = 0xC4
"""In MessagePack, this byte and a length of one byte precede up to 255 bytes."""
_SPLICED_COUNT_MIN: Final = 8
"""From 16 items on, the second and third byte of a MessagePack array are its length."""
_set_array_length: Final = Packer(">H").pack_into


def can_splice(page: Page, item: bytes = b"") -> bool:
    """Return whether this module can handle ``page`` with the key or element ``item``.

    A page with one element is excluded, because it may be very large or become empty.
    """
    return page.count > 1 and page.data[0] == _SEPARATOR_BYTE and _SEPARATOR_BYTE not in item


def find(page: Page, key: bytes) -> tuple[int, int, bytes] | None:
    """Return the start and end offsets of the element with this key, and its value."""
    data = page.data
    pattern = SEPARATOR + key + SEPARATOR
    start = data.find(pattern)
    while start > 0 and data.count(SEPARATOR, 0, start) % 2:  # A value that equals the key.
        start = data.find(pattern, start + 1)
    if start < 0:
        return None
    value_start = start + len(pattern)
    end = data.find(SEPARATOR, value_start)
    if end < 0:
        end = len(data)
    return start, end, data[value_start:end]


def with_value(page: Page, key: bytes, value: bytes | None) -> tuple[Page | None, bytes | None]:
    """Set a key, or delete it if ``value`` is None. Return the new page and the old value.

    The returned page is None if the caller has to split or re-encode the page.
    """
    data = page.data
    found = find(page, key)
    old = None if found is None else found[2]
    if value == old:
        return page, old
    if value is not None and _SEPARATOR_BYTE in value:
        return None, old
    if found is None:
        start = end = _insertion_offset(data, key)
    else:
        start, end, _ = found
    if value is None:
        data = data[:start] + data[end:]
        count = page.count - 1
    else:
        data = b"".join((data[:start], SEPARATOR, key, SEPARATOR, value, data[end:]))
        count = page.count + (found is None)
    first = page.first if start else data[1 : data.index(SEPARATOR, 1)]
    return _page_if_fitting(data, count, first, 2), old


def without_existing(page: Page, keys: Sequence[bytes]) -> Page | None:
    """Remove keys that the page is known to have. This also works on a page in MessagePack.

    A key's encoding may occur inside other items too. If it occurs only once, that is the key.
    """
    count = page.count - len(keys)
    if count < _SPLICED_COUNT_MIN:
        return None
    data = bytearray(page.data)
    is_joined = data[0] == _SEPARATOR_BYTE
    for key in keys:
        pattern = SEPARATOR + key + SEPARATOR if is_joined else msgspec.msgpack.encode(key)
        start = data.find(pattern)
        if start < 0 or data.find(pattern, start + 1) >= 0:
            return None
        end = start + len(pattern)
        if is_joined:
            end = data.find(SEPARATOR, end)
            del data[start : None if end < 0 else end]
        elif data[end] != _SHORT_BYTES:
            return None
        elif _SEPARATOR_BYTE in data[start : (end := end + 2 + data[end + 1])]:
            return None  # The page may no longer need MessagePack.
        else:
            del data[start:end]
    if not is_joined:
        _set_array_length(data, 1, 2 * count)
    new = bytes(data)
    return make_page(new, count, first_key(new, 2) if keys[0] == page.first else page.first)


def pushed(page: Page, element: bytes, *, left: bool) -> Page | None:
    """Return a list's page with an element added at one end, or None if it does not fit."""
    added = SEPARATOR + element
    data = added + page.data if left else page.data + added
    return _page_if_fitting(data, page.count + 1, b"", 1)


def popped(page: Page, *, last: bool) -> tuple[Page, bytes]:
    """Remove the first or last element of a list's page. Return the new page and the element."""
    if last:
        data, _, element = page.data.rpartition(SEPARATOR)
    else:
        end = page.data.index(SEPARATOR, 1)
        element, data = page.data[1:end], page.data[end:]
    return make_page(data, page.count - 1, b""), element


def _insertion_offset(data: bytes, key: bytes) -> int:
    """Return the offset at which a missing key belongs."""
    _, last_key, _ = data.rsplit(SEPARATOR, 2)
    if last_key < key:
        return len(data)
    items = items_of(data)
    position = 2 * bisect_left(items[::2], key)
    return position + len(b"".join(items[:position]))


def _page_if_fitting(data: bytes, count: int, first: bytes, width: Width) -> Page | None:
    item_count = count * width
    if item_count > pages.PAGE_ITEMS_MAX or len(data) - item_count > pages.PAGE_BYTES_MAX:
        return None
    return make_page(data, count, first)
