"""The libraries that Redis adds to Lua: ``bit``, ``cjson`` and ``cmsgpack``, and ``sha1hex``.

Each function returns the list of its results.
"""

import hashlib
import json
import math
import operator
import struct
from collections.abc import Callable
from functools import partial, reduce
from io import BytesIO
from typing import Any, Final

from lupa.lua51 import lua_type

from .values import DEPTH_MAX, ScriptError, fields_of, is_number

_MASK: Final = 0xFFFF_FFFF
_BIT_OPERATIONS: Final[dict[str, Callable[..., int]]] = {
    "tobit": lambda x: x,
    "bnot": operator.invert,
    "band": lambda *all_: reduce(operator.and_, all_),
    "bor": lambda *all_: reduce(operator.or_, all_),
    "bxor": lambda *all_: reduce(operator.xor, all_),
    "lshift": lambda x, n: x << n % 32,
    "rshift": lambda x, n: x >> n % 32,
    "arshift": lambda x, n: _signed(x) >> n % 32,
    "rol": lambda x, n: x << n % 32 | x >> -n % 32,
    "ror": lambda x, n: x >> n % 32 | x << -n % 32,
    "bswap": lambda x: int.from_bytes(x.to_bytes(4), "little"),
}

# The types of MessagePack, by their first byte: the format of the number or length that follows.
_UNSIGNED: Final = {0xCC: ">B", 0xCD: ">H", 0xCE: ">I", 0xCF: ">Q"}
_SIGNED: Final = {0xD0: ">b", 0xD1: ">h", 0xD2: ">i", 0xD3: ">q"}
_FLOATS: Final = {0xCA: ">f", 0xCB: ">d"}
_STRINGS: Final = {0xD9: ">B", 0xDA: ">H", 0xDB: ">I"}
_ARRAYS: Final = {0xDC: ">H", 0xDD: ">I"}
_MAPS: Final = {0xDE: ">H", 0xDF: ">I"}
_FORMATS: Final = _UNSIGNED | _SIGNED | _FLOATS | _STRINGS | _ARRAYS | _MAPS
_CONSTANTS: Final = {0xC0: None, 0xC2: False, 0xC3: True}
_PACKED_DEPTH_MAX: Final = 16


def functions(null: Any) -> dict[str, Callable[..., list[Any]]]:
    """Return the functions by their names in Lua. ``null`` is ``cjson.null``."""
    return {
        **{f"bit.{name}": partial(_bitwise, one) for name, one in _BIT_OPERATIONS.items()},
        "bit.tohex": _tohex,
        "cjson.encode": lambda value: [_to_json(value)],
        "cjson.decode": lambda text: [_with_null(_from_json(text), null)],
        "cmsgpack.pack": lambda first, *others: [b"".join(map(_pack, (first, *others)))],
        "cmsgpack.unpack": _unpack_all,
        "redis.sha1hex": _sha1hex,
    }


def _text(value: Any) -> bytes:
    return b"%.14g" % value if is_number(value) else value


def _sha1hex(value: Any) -> list[str]:
    return [hashlib.sha1(_text(value) or b"", usedforsecurity=False).hexdigest()]


def _signed(number: int) -> int:
    return (number + 2**31 & _MASK) - 2**31


def _bitwise(operation: Callable[..., int], *numbers: Any) -> list[int]:
    return [_signed(operation(*(round(float(number)) & _MASK for number in numbers)))]


def _tohex(number: Any, digits: int = 8) -> list[str]:
    text = f"{round(float(number)) & _MASK:08x}"[max(0, 8 - abs(digits)) :]
    return [text.upper() if digits < 0 else text]


def _last_index(fields: dict[Any, Any]) -> int | None:
    """Return the highest index of a table; None: it has other keys than indexes."""
    return max(fields, default=0) if all(type(key) is int and key > 0 for key in fields) else None


def _to_json(value: Any, depth: int = 1) -> str:
    if value is None or lua_type(value) == "userdata":
        return "null"
    if isinstance(value, bool):
        return json.dumps(value)
    if isinstance(value, bytes):
        text = json.dumps(value.decode(errors="surrogateescape"), ensure_ascii=False)
        return text.replace("/", "\\/").replace("\x7f", "\\u007f")
    if is_number(value):
        if not math.isfinite(value):
            raise ScriptError("Cannot serialise number: must not be NaN or Inf")
        return f"{value:.14g}"
    if (fields := fields_of(value)) is None:
        raise ScriptError(f"Cannot serialise {lua_type(value)}: type not supported")
    return _table_to_json(fields, depth)


def _table_to_json(fields: dict[Any, Any], depth: int) -> str:
    if depth > DEPTH_MAX:
        raise ScriptError(f"Cannot serialise, excessive nesting ({depth})")
    if length := _last_index(fields):
        if length > max(10, 2 * len(fields)):
            raise ScriptError("Cannot serialise table: excessively sparse array")
        return f"[{','.join(_to_json(fields.get(n + 1), depth + 1) for n in range(length))}]"
    if not all(isinstance(_text(key), bytes) for key in fields):
        raise ScriptError("Cannot serialise table: table key must be a number or string")
    pairs = (f"{_to_json(_text(key))}:{_to_json(one, depth + 1)}" for key, one in fields.items())
    return f"{{{','.join(pairs)}}}"


def _from_json(text: Any) -> Any:
    try:
        return json.loads(
            _text(text).decode(errors="surrogateescape"), parse_int=float, strict=False
        )
    except json.JSONDecodeError as error:
        raise ScriptError(f"{error.msg} at character {error.pos + 1}") from None


def _with_null(value: Any, null: Any) -> Any:
    if isinstance(value, list):
        return [_with_null(item, null) for item in value]
    if isinstance(value, dict):
        return {key: _with_null(item, null) for key, item in value.items()}
    return null if value is None else value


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
    fields = fields_of(value)
    if fields is None or depth == _PACKED_DEPTH_MAX:
        return b"\xc0"
    size = len(fields)
    if _last_index(fields) == size:
        short, types, items = 0x90, _ARRAYS, [fields[n + 1] for n in range(size)]
    else:
        short, types, items = 0x80, _MAPS, [one for pair in fields.items() for one in pair]
    head = bytes([short + size]) if size < 16 else _shortest(size, types)
    return head + b"".join(_pack(item, depth + 1) for item in items)


def _unpack_all(data: bytes) -> list[Any]:
    stream, values = BytesIO(data), []
    while stream.tell() < len(data):
        values.append(_unpack(stream))
    return values


def _read(stream: BytesIO, size: int) -> bytes:
    if len(data := stream.read(size)) < size:
        raise ScriptError("Missing bytes in input.")
    return data


def _unpack(stream: BytesIO) -> Any:
    [first] = _read(stream, 1)
    if first in _CONSTANTS:
        return _CONSTANTS[first]
    if first < 0x80 or first >= 0xE0:
        return first if first < 0x80 else first - 0x100
    if first < 0xC0:
        number = first % (16 if first < 0xA0 else 32)
    elif layout := _FORMATS.get(first):
        [number] = struct.unpack(layout, _read(stream, struct.calcsize(layout)))
    else:
        raise ScriptError("Bad data format in input.")
    if first < 0x90 or first in _MAPS:
        pairs = {_unpack(stream): _unpack(stream) for _ in range(number)}
        if any(key is None or (isinstance(key, float) and math.isnan(key)) for key in pairs):
            raise ScriptError("table index is nil or NaN")
        return pairs
    if first < 0xA0 or first in _ARRAYS:
        return [_unpack(stream) for _ in range(number)]
    return _read(stream, number) if first < 0xC0 or first in _STRINGS else float(number)
