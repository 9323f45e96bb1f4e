"""``cmsgpack.pack``, which returns the list of its results. ``unpack.lua`` has the reverse."""

import struct
from collections.abc import Callable
from typing import Any, Final

from .values import pairs_of

# The types of MessagePack, by their first byte: the format of the number or length that follows.
_UNSIGNED: Final = {0xCC: ">B", 0xCD: ">H", 0xCE: ">I", 0xCF: ">Q"}
_SIGNED: Final = {0xD0: ">b", 0xD1: ">h", 0xD2: ">i", 0xD3: ">q"}
_FLOATS: Final = {0xCA: ">f", 0xCB: ">d"}
_STRINGS: Final = {0xD9: ">B", 0xDA: ">H", 0xDB: ">I"}
_ARRAYS: Final = {0xDC: ">H", 0xDD: ">I"}
_MAPS: Final = {0xDE: ">H", 0xDF: ">I"}
_PACKED_DEPTH_MAX: Final = 16


def _shortest(number: float, types: dict[int, str]) -> bytes:
    """Return a number in the first of these types of MessagePack that can hold it."""
    for first, layout in types.items():
        try:
            packed = struct.pack(layout, number)
        except (struct.error, OverflowError):
            continue
        if struct.unpack(layout, packed) == (number,):
            return bytes([first]) + packed
    return struct.pack(">Bd", 0xCB, number)


def _pack(value: Any, depth: int = 0) -> bytes:
    if isinstance(value, bool):
        return b"\xc3" if value else b"\xc2"
    if isinstance(value, float):
        return _shortest(value, _FLOATS)
    if isinstance(value, int):
        is_short = -32 <= value < 128
        return bytes([value & 0xFF]) if is_short else _shortest(value, _UNSIGNED | _SIGNED)
    if isinstance(value, bytes):
        size = len(value)
        return (bytes([0xA0 + size]) if size < 32 else _shortest(size, _STRINGS)) + value
    pairs = pairs_of(value)
    if pairs is None or depth == _PACKED_DEPTH_MAX:
        return b"\xc0"
    size = len(pairs)
    if all(type(key) is int and 0 < key <= size for key, _ in pairs):
        short = 0x90
        types = _ARRAYS
        items = [item for _, item in sorted(pairs)]
    else:
        short = 0x80
        types = _MAPS
        items = [part for pair in pairs for part in pair]
    head = bytes([short + size]) if size < 16 else _shortest(size, types)
    return head + b"".join(_pack(item, depth + 1) for item in items)


FUNCTIONS: Final[dict[str, Callable[..., list[Any]]]] = {
    "cmsgpack.pack": lambda first, *others: [b"".join(map(_pack, (first, *others)))],
}
