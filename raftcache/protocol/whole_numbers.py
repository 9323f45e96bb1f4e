"""Accepts whole numbers that arrive as floats, because JavaScript has only one type of number.

The decoders take only integers. If one refuses its input, the floats in the integer fields are
replaced, and it is decoded again. So other requests take no longer, and a request has the same
command and digest in both forms.

Only a float that can't be the result of rounding is replaced. The types of the fields come from the
classes that the decoders use. Nothing else is decoded, and the length of each array is limited.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import cache, partial
from typing import Any, Final, TypeAlias

import msgspec
from msgspec import Raw, inspect

from raftcache.common.process.progress import with_progress

from .fields import operations_of
from .refusals import FieldError, shown
from .schema import UNDECODABLE, decode_as

_FLOAT32: Final = 0xCA
_FLOAT64: Final = 0xCB
_EXACT_BITS: Final = {_FLOAT32: 24, _FLOAT64: 53}
"""From two to this power on, a float of MessagePack stands for several whole numbers."""
_JSON_FLOAT: Final = re.compile(rb"-?\d+[.eE]")
_SCALAR_BYTES_MAX: Final = 1024
"""A longer field is not decoded for an error message."""

_Replace: TypeAlias = Callable[[Raw], Any]
"""Returns what to encode in place of a value. It may raise one of :data:`_INVALID`."""
_INVALID: Final = (*UNDECODABLE, FieldError)


class _Tagged(msgspec.Struct):
    op: str


def decode_with_floats(data: Any, kind: Any, *, json: bool) -> Any:
    """Like ``decode_as``, but accept exact floats for integers."""
    try:
        return decode_as(data, kind, json=json)
    except msgspec.ValidationError:
        return decode_as(with_integers(data, kind, json=json), kind, json=json)


def request_with_integers(data: Any, wires: Mapping[str, Any], *, json: bool) -> Any:
    """Like :func:`with_integers`, for a request or an operation of one of these classes."""
    try:
        wire = wires[decode_as(data, _Tagged, json=json).op]
    except (KeyError, *UNDECODABLE):
        return data
    return with_integers(data, wire[Raw, Raw], json=json)


def with_integers(data: Any, kind: Any, *, json: bool) -> Any:
    """Return ``data`` with integers in place of exact floats, wherever ``kind`` has integers.

    Whatever is invalid stays as it is, for the decoder to refuse.
    """
    replaced = _apply(_replacer_of(kind, json=json), data)
    return (
        data if replaced is data else (msgspec.json if json else msgspec.msgpack).encode(replaced)
    )


def described(raw: Raw, *, json: bool) -> str:
    """Return what has arrived in a field, for an error message."""
    if _is_float(raw, json=json):
        text = bytes(raw).decode() if json else repr(msgspec.msgpack.decode(raw))
        number = float(text)
        is_rounded = number.is_integer() and abs(number) >= 2 ** _exact_bits(raw, json=json)
        advice = ", which may have been rounded: send an integer" if is_rounded else ""
        return f"the float {shown(text)}{advice}"
    for kind, name in _KINDS:
        if len(raw) <= _SCALAR_BYTES_MAX or kind in (str, bytes):
            with suppress(*UNDECODABLE):
                return name(decode_as(raw, kind, json=json))
    return "a value of another type"


_KINDS: Final[Sequence[tuple[Any, Callable[[Any], str]]]] = (
    (None, lambda _: "null"),
    (bool, lambda value: str(value).lower()),
    (int, lambda value: f"the number {shown(value)}"),
    (str, lambda value: f"the string {shown(value)}"),
    (bytes, lambda _: "bin"),
    (list[Raw], lambda _: "an array"),
    (dict[str, Raw], lambda _: "a map"),
)


def _apply(replace: _Replace | None, raw: Raw) -> Any:
    try:
        return raw if replace is None else replace(raw)
    except _INVALID:
        return raw


@cache
def _replacer_of(kind: Any, *, json: bool) -> _Replace | None:
    return _replacer(inspect.type_info(kind), json=json)


def _replacer(kind: inspect.Type, *, json: bool) -> _Replace | None:
    """Return the function for the values of a type, or None if they have no integers."""
    match kind:
        case inspect.IntType() | inspect.LiteralType(values=[int(), *_]):
            return partial(_integer, json=json)
        case inspect.ListType(item_type=item) | inspect.VarTupleType(item_type=item):
            replace = _replacer(item, json=json)
            return replace and partial(_each, replace, json=json)
        case inspect.TupleType(item_types=items):
            return partial(_by_position, [_replacer(item, json=json) for item in items], json=json)
        case inspect.StructType():
            return _struct_replacer([kind], json=json)
        case inspect.UnionType(types=types):
            return _union_replacer(types, json=json)
        case _:
            return None


def _union_replacer(types: Sequence[inspect.Type], *, json: bool) -> _Replace | None:
    """Return the function for a union. Only one of its types, or its structs, have integers."""
    if structs := [kind for kind in types if isinstance(kind, inspect.StructType)]:
        return _struct_replacer(structs, json=json)
    return next(filter(None, (_replacer(kind, json=json) for kind in types)), None)


def _struct_replacer(structs: Sequence[inspect.StructType], *, json: bool) -> _Replace:
    """Return the function for one struct, or for several arrays that begin with their tags."""
    fields = {
        struct.tag: {field.encode_name: _replacer(field.type, json=json) for field in struct.fields}
        for struct in structs
    }
    first = structs[0]
    if not first.array_like:
        tag = {} if first.tag_field is None else {first.tag_field: None}
        return _map_replacer(tag | fields[first.tag], json=json)
    if first.tag is None:
        return partial(_by_position, list(fields[None].values()), json=json)

    def replace(raw: Raw) -> list[Any]:
        head, *rest = operations_of(raw, json=json)
        tag = decode_with_floats(head, int, json=json)
        return [tag, *_apply_in_turn(list(fields.get(tag, {}).values()), rest)]

    return replace


def _map_replacer(fields: Mapping[str, _Replace | None], *, json: bool) -> _Replace:
    # Unlike a dict, this stops at the first unknown name.
    undecoded = msgspec.defstruct(
        "Undecoded", [(name, Raw, None) for name in fields], forbid_unknown_fields=True
    )

    def replace(raw: Raw) -> dict[str, Any]:
        values = msgspec.structs.astuple(decode_as(raw, undecoded, json=json))
        given = zip(fields, values, strict=True)
        return {name: _apply(fields[name], value) for name, value in given if value is not None}

    return replace


def _each(replace: _Replace, raw: Raw, *, json: bool) -> list[Any]:
    return [_apply(replace, item) for item in with_progress(operations_of(raw, json=json))]


def _by_position(replacers: Sequence[_Replace | None], raw: Raw, *, json: bool) -> list[Any]:
    return _apply_in_turn(replacers, operations_of(raw, json=json))


def _apply_in_turn(replacers: Sequence[_Replace | None], items: Sequence[Raw]) -> list[Any]:
    return [*map(_apply, replacers, items), *items[len(replacers) :]]


def _integer(raw: Raw, *, json: bool) -> int | Raw:
    """Return the integer that an exact float stands for, or anything else as it is."""
    if not _is_float(raw, json=json):
        return raw
    limit = 2 ** _exact_bits(raw, json=json)
    with suppress(ArithmeticError):  # an exponent that no number has
        # As a float, the text 1.0000000000000000001 would be whole.
        number = Decimal(bytes(raw).decode()) if json else msgspec.msgpack.decode(raw)
        if -limit < number < limit and number == int(number):
            return int(number)
    return raw


def _is_float(raw: Raw, *, json: bool) -> bool:
    if json:
        return _JSON_FLOAT.match(memoryview(raw)) is not None
    return memoryview(raw)[0] in _EXACT_BITS


def _exact_bits(raw: Raw, *, json: bool) -> int:
    return _EXACT_BITS[_FLOAT64 if json else memoryview(raw)[0]]
