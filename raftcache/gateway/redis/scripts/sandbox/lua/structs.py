"""Implements Redis' Lua library ``struct``, which packs and unpacks binary data.

Each function returns the list of its results. Each argument arrives as a table with two fields:
``text`` is the argument as a string, and ``number`` has its digits as a number. A field is missing
if Lua can't make that conversion. Type sizes are as on a 64-bit little-endian machine.
"""

import math
import re
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Literal

from .values import ScriptError

_OPTION: Final = re.compile(r"([ciI!])([0-9]+)|(.)", re.DOTALL)
_INTEGERS: Final = {"b": 1, "B": 1, "h": 2, "H": 2, "i": 4, "I": 4, "l": 8, "L": 8, "T": 8}
_FLOATS: Final = {"f": 4, "d": 8}
_SIZES: Final = _INTEGERS | _FLOATS | {"x": 1, "c": 1, "s": 0}
_LARGEST: Final = 8
"""The size of the largest integer, and the alignment that ``!`` chooses without a number."""


@dataclass(frozen=True, slots=True)
class _Field:
    letter: str
    size: int
    """0 for a string of any length."""
    order: Literal["little", "big"]
    alignment: int

    def padding(self, offset: int) -> int:
        """Return how many bytes are skipped before the field."""
        if self.letter in "cs":
            return 0
        mask = min(self.size, self.alignment) - 1
        return (mask + 1 - (offset & mask)) & mask

    @property
    def float_format(self) -> str:
        """The format of Python for a float."""
        return ("<" if self.order == "little" else ">") + self.letter


def _fields(layout: Any) -> Iterator[_Field]:
    order: Literal["little", "big"] = "little"
    alignment = 1
    for option in _OPTION.finditer(_text(layout).partition(b"\0")[0].decode("latin-1")):
        letter = option[1] or option[3]
        size = int(option[2] or _SIZES.get(letter, _LARGEST))
        if letter in "<>":
            order = "little" if letter == "<" else "big"
        elif letter == "!":
            if size.bit_count() != 1:
                raise ScriptError(f"alignment {size} is not a power of 2")
            alignment = size
        elif letter in _INTEGERS and not 0 < size <= _LARGEST:
            raise ScriptError(f"integral size {size} is not between 1 and {_LARGEST}")
        elif letter in _SIZES:
            yield _Field(letter, size, order, alignment)
        elif letter != " ":
            raise ScriptError(f"invalid format option '{letter}'")


def _text(argument: Any) -> bytes:
    if argument is None or argument[b"text"] is None:
        raise ScriptError("bad argument (string expected)")
    return bytes(argument[b"text"])


def _number(argument: Any) -> float:
    if argument is None or argument[b"number"] is None:
        raise ScriptError("bad argument (number expected)")
    return float(argument[b"number"])


def _pack(layout: Any, *arguments: Any) -> list[Any]:
    values = iter(arguments)
    packed = bytearray()
    for field in _fields(layout):
        packed += bytes(field.padding(len(packed)))
        packed += b"\0" if field.letter == "x" else _pack_field(field, next(values, None))
    return [bytes(packed)]


def _pack_field(field: _Field, argument: Any) -> bytes:
    if field.letter == "s":
        return _text(argument) + b"\0"
    if field.letter == "c":
        if len(text := _text(argument)) < field.size:
            raise ScriptError("bad argument (string too short)")
        return text[: field.size or None]
    number = _number(argument)
    if field.letter in _FLOATS:
        try:
            return struct.pack(field.float_format, number)
        except OverflowError:
            return struct.pack(field.float_format, math.copysign(math.inf, number))
    if not -(2**63) <= number < 2**64:
        raise ScriptError("bad argument (number does not fit into 64 bits)")
    return (int(number) % (1 << 8 * field.size)).to_bytes(field.size, field.order)


def _unpack(layout: Any, packed: Any, start: Any = None, *_: Any) -> list[Any]:
    data = _text(packed)
    offset = 0 if start is None else int(_number(start)) - 1
    if offset < 0:
        raise ScriptError("bad argument (offset must be 1 or greater)")
    values: list[Any] = []
    for field in _fields(layout):
        offset += field.padding(offset)
        size = field.size
        if field.letter == "s":
            size = data.find(b"\0", offset) + 1 - offset
            if size <= 0:
                raise ScriptError("unfinished string in data")
        elif not size:
            size = _take_size(values)
        if not offset <= offset + size <= len(data):
            raise ScriptError("bad argument (data string too short)")
        if field.letter != "x":
            values.append(_unpack_field(field, data[offset : offset + size]))
        offset += size
    return [*values, offset + 1]


def _take_size(values: list[Any]) -> int:
    """Pop the last unpacked value, which the format ``c0`` uses as the length of its string."""
    try:
        return int(float(values.pop()))
    except (IndexError, ValueError):
        raise ScriptError("format 'c0' needs a previous size") from None


def _unpack_field(field: _Field, data: bytes) -> bytes | float:
    if field.letter in _FLOATS:
        return float(struct.unpack(field.float_format, data)[0])
    if field.letter in _INTEGERS:
        return float(int.from_bytes(data, field.order, signed=field.letter.islower()))
    return data[:-1] if field.letter == "s" else data


def _size(layout: Any, *_: Any) -> list[Any]:
    size = 0
    for field in _fields(layout):
        if not field.size:
            raise ScriptError("bad argument (the options 's' and 'c0' have no fixed size)")
        size += field.padding(size) + field.size
    return [float(size)]


FUNCTIONS: Final[dict[str, Callable[..., list[Any]]]] = {
    "struct.pack": _pack,
    "struct.unpack": _unpack,
    "struct.size": _size,
}
