"""Pages, the leaves of a tree: a few elements in one ``bytes``, and how they are divided.

A page of a list has one item for each element. A page of a sorted tree has two, a key and a value.
Digests and memory are sums over pages, so the encoding, the limits and the rule for dividing are
part of version 7 of the commands.
"""

from typing import ClassVar, Final, Literal, TypeAlias
from zlib import crc32

import msgspec

from ...common.progress import report_progress

Width: TypeAlias = Literal[1, 2]
"""The number of items for each element."""

PAGE_ITEMS_MAX = 256
PAGE_BYTES_MAX = 4096
"""The items of a page have at most this many bytes, unless they are those of a single element."""
PAGE_BYTES: Final = 240
"""The memory of a page besides its data and its first key, with its share of the branches."""

SEPARATOR: Final = b"\xff"
"""It occurs in no UTF-8 text, and no MessagePack array begins with it."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


class Page(msgspec.Struct, frozen=True, gc=False):
    """``count`` elements that take ``size`` bytes of memory. ``first`` is empty in a list."""

    count: int
    size: int
    digest: int
    first: bytes
    data: bytes


class Gap(msgspec.Struct, frozen=True, gc=False):
    """Pages that a partial copy lacks. In the original ``tree``, they begin at rank ``start``."""

    count: int
    first: bytes
    tree: int
    start: int
    size: ClassVar[int] = 0
    digest: ClassVar[int] = 0


def items_of(data: bytes) -> list[bytes]:
    """Return the items in the data of a page."""
    return data[1:].split(SEPARATOR) if data.startswith(SEPARATOR) else _decode(data)


def page_from(data: bytes, width: Width) -> Page:
    """Return the page with this data.

    Raises:
        ValueError: It is not the data of a page.
    """
    try:
        items = items_of(data)
    except msgspec.DecodeError as error:
        raise ValueError(f"a page of a collection can't be decoded: {error}") from error
    if not items or len(items) % width:
        raise ValueError(f"a page of a collection has {len(items)} items")
    return _page(data, items, width)


def pages_with(items: list[bytes], width: Width, *, fill: bool = False) -> list[Page]:
    """Return the pages for these items: none, one if they fit, or else several.

    With ``fill``, all but the last are full, which suits the end of a tree that grows there.
    Otherwise they have room for later insertions.
    """
    joined = _joined_if_fitting(items)
    if joined is not None:
        return [_packed(items, joined, width)] if items else []
    return [_packed(part, _joined(part), width) for part in _divided(items, width, fill=fill)]


def pages_filled_from_the_end(elements: list[bytes]) -> list[Page]:
    """Return the pages for the start of a list that grows there: all but the first are full."""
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
    parts = []
    start = 0
    used = 0
    for position in range(0, len(items), width):
        needed = len(items[position]) + (len(items[position + 1]) if width > 1 else 0)
        if position > start and (used + needed > bytes_max or position + width - start > items_max):
            parts.append(items[start:position])
            start = position
            used = 0
        used += needed
    return [*parts, items[start:]]


def _packed(items: list[bytes], joined: bytes, width: Width) -> Page:
    """Encode items: each after a separator, or as a MessagePack array if one contains it."""
    data = joined
    if data.count(SEPARATOR) != len(items):
        data = bytes(memoryview(_encode(items)))  # The encoder keeps spare room in its result.
    report_progress()
    return _page(data, items, width)


def _page(data: bytes, items: list[bytes], width: Width) -> Page:
    return make_page(data, len(items) // width, items[0] if width > 1 else b"")


def make_page(data: bytes, count: int, first: bytes) -> Page:
    """Return the page with this data, whose number of elements and first key are known."""
    return Page(count, len(data) + len(first) + PAGE_BYTES, crc32(data), first, data)
