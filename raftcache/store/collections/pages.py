"""Encodes and splits pages: the leaves of a tree, which pack several elements into ``bytes``.

In a list, each element is one *item* of a page. In a sorted tree, each element is two items: a key
and a value. A collection's digest and memory usage are sums over its pages, and must be equal on
all nodes. The encoding, the limits and the splitting rule are therefore part of command version 7.
"""

from bisect import bisect_right
from itertools import accumulate
from typing import ClassVar, Final, Literal, TypeAlias

import msgspec

from raftcache.checksum import crc32
from raftcache.common.process.progress import report_progress

Width: TypeAlias = Literal[1, 2]
"""The number of items for each element."""

PAGE_ITEMS_MAX = 256
PAGE_BYTES_MAX = 4096
"""The maximum total size of a page's items. A page with a single element may be larger."""
PAGE_BYTES: Final = 240
"""The memory overhead of a page, including its share of the branches."""

SEPARATOR: Final = b"\xff"
"""This byte never occurs in UTF-8 text, and no MessagePack array begins with it."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


class Page(msgspec.Struct, frozen=True, gc=False):
    """A leaf with ``count`` elements that uses ``size`` bytes of memory.

    ``first`` is the first key, or empty for a list.
    """

    count: int
    size: int
    digest: int
    first: bytes
    data: bytes


class Gap(msgspec.Struct, frozen=True, gc=False):
    """A placeholder for consecutive pages that a partial copy has not fetched.

    It stands for ``count`` elements, from rank ``start`` on, in tree number ``tree`` of the
    original collection.
    """

    count: int
    first: bytes
    tree: int
    start: int
    size: ClassVar[int] = 0
    digest: ClassVar[int] = 0


def items_of(data: bytes) -> list[bytes]:
    """Return the items in the data of a page."""
    return data[1:].split(SEPARATOR) if data.startswith(SEPARATOR) else _decode(data)


def first_key(data: bytes, width: Width) -> bytes:
    """Return the field ``first`` for the data of a valid page."""
    if width == 1:
        return b""
    return data[1 : data.index(SEPARATOR, 1)] if data.startswith(SEPARATOR) else _decode(data)[0]


def page_from(data: bytes, width: Width) -> Page:
    """Return the page with this data.

    Raises:
        ValueError: ``data`` is not a valid page.
    """
    try:
        items = items_of(data)
    except msgspec.DecodeError as error:
        raise ValueError(f"a page of a collection can't be decoded: {error}") from error
    if not items or len(items) % width:
        raise ValueError(f"a page of a collection has {len(items)} items")
    return _page(data, items, width)


def pages_with(items: list[bytes], width: Width, *, fill: bool = False) -> list[Page]:
    """Pack items into as many pages as they need.

    With ``fill``, every page except the last is filled completely, which suits appends. Otherwise a
    split fills pages to two thirds, leaving space for later insertions.
    """
    joined = _joined_if_fitting(items)
    if joined is not None:
        return [_packed(items, joined, width)] if items else []
    return [_packed(part, _joined(part), width) for part in _divided(items, width, fill=fill)]


def pages_filled_from_the_end(elements: list[bytes]) -> list[Page]:
    """Pack list elements after a push to the head: every page except the first is full."""
    joined = _joined_if_fitting(elements)
    if joined is not None:
        return [_packed(elements, joined, 1)]
    parts = [part[::-1] for part in reversed(_divided(elements[::-1], 1, fill=True))]
    return [_packed(part, _joined(part), 1) for part in parts]


def _joined(items: list[bytes]) -> bytes:
    return SEPARATOR.join([b"", *items])


def _joined_if_fitting(items: list[bytes]) -> bytes | None:
    """Return the joined items if they fit into one page. Joining is faster than adding lengths."""
    if len(items) > PAGE_ITEMS_MAX:
        return None
    joined = _joined(items)
    return joined if len(joined) - len(items) <= PAGE_BYTES_MAX else None


def _divided(items: list[bytes], width: Width, *, fill: bool) -> list[list[bytes]]:
    items_max = PAGE_ITEMS_MAX if fill else PAGE_ITEMS_MAX * 2 // 3
    bytes_max = PAGE_BYTES_MAX if fill else PAGE_BYTES_MAX * 2 // 3
    offsets = list(accumulate(map(len, items), initial=0))[::width]
    parts = []
    start = 0
    while start * width < len(items):
        fitting = bisect_right(offsets, offsets[start] + bytes_max) - 1
        stop = max(start + 1, min(fitting, start + items_max // width))
        parts.append(items[start * width : stop * width])
        start = stop
    return parts


def _packed(items: list[bytes], joined: bytes, width: Width) -> Page:
    """Build a page from the joined items, or use MessagePack if an item contains the separator."""
    data = joined
    if data.count(SEPARATOR) != len(items):
        data = bytes(memoryview(_encode(items)))  # Copy it: the encoder over-allocates.
    report_progress()
    return _page(data, items, width)


def _page(data: bytes, items: list[bytes], width: Width) -> Page:
    return make_page(data, len(items) // width, items[0] if width > 1 else b"")


def make_page(data: bytes, count: int, first: bytes) -> Page:
    """Return the page with this data, whose number of elements and first key are known."""
    return Page(count, len(data) + len(first) + PAGE_BYTES, crc32(data), first, data)
