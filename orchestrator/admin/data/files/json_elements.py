"""Converts bytes and collection elements to and from JSON. Non-UTF-8 is ``{"b64": "…"}``."""

import math
import re
from collections.abc import Callable
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.common.formats.stream_entries import fields_of, id_text
from raftcache.store.collections.actions import CollectionType
from raftcache.store.collections.streams import pack_id
from raftcache.store.collections.values import NO_ID

from .parts import Part
from .rows import from_base64, to_base64


class Binary(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """Bytes that are not UTF-8."""

    b64: str


Text: TypeAlias = str | Binary

_ID: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,20})")
_SHAPES: Final[dict[CollectionType, tuple[Any, str]]] = {
    "list": (list[Text], '["a", "b"]'),
    "set": (list[Text], '["a", "b"]'),
    "hash": (list[tuple[Text, Text]], '[["field", "value"]]'),
    "zset": (list[tuple[Text, float | str]], '[["member", 1.5]]'),
    "stream": (list[tuple[str, list[Text] | Text]], '[["1-0", ["field", "value"]]]'),
}
"""The type of the elements, and an example."""


def text_of(data: bytes) -> Text:
    """Return bytes as a string if they are UTF-8, and otherwise as Base64."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Binary(to_base64(data))


def bytes_of(text: Text, name: str = "element") -> bytes:
    """Return the bytes of the field ``name``; raise ``ValueError`` if it is invalid."""
    return text.encode() if isinstance(text, str) else from_base64(text.b64, name)


def elements_of(part: Part) -> list[Any]:
    """Return the elements of a part for JSON."""
    if part.type in {"list", "set"}:
        return list(map(text_of, part.members))
    names = map(id_text if part.type == "stream" else text_of, part.members)
    return list(zip(names, map(_WRITERS[part.type], part.values), strict=True))


def example_line(kind: CollectionType) -> str:
    """Return a valid line for a collection of this type."""
    return f'{{"key": "redis/0/a", "type": "{kind}", "elements": {_SHAPES[kind][1]}}}'


def parse_elements(kind: CollectionType, given: list[Any]) -> tuple[list[bytes], list[Any]]:
    """Return the members and the values of a part. Raise ``ValueError`` if they are invalid."""
    shape, example = _SHAPES[kind]
    try:
        elements = msgspec.convert(given, shape)
    except msgspec.ValidationError as error:
        raise ValueError(f"the elements of a {kind} must be like {example}: {error}") from None
    if kind in {"list", "set"}:
        return list(map(bytes_of, elements)), []
    parse_member: Callable[[Any], bytes] = parse_id if kind == "stream" else bytes_of
    members = [parse_member(member) for member, _ in elements]
    return members, [_PARSERS[kind](value) for _, value in elements]


def parse_id(text: str) -> bytes:
    """Return the ID of an entry of a stream; raise ``ValueError`` if it is invalid."""
    numbers = list(map(int, found.groups())) if (found := _ID.fullmatch(text)) else [0]
    if not 0 < max(numbers) < 2**64:
        raise ValueError(f"{text[:50]!r} is not an entry ID, such as 1700000000000-0")
    return pack_id(*numbers)


def parse_id_or_zero(text: str) -> bytes:
    """Like :func:`parse_id`, but also accept 0-0, which precedes all entries."""
    return NO_ID if text == "0-0" else parse_id(text)


def _write_score(score: float) -> float | str:
    return str(score) if math.isinf(score) else score


def _parse_score(score: float | str) -> float:
    if isinstance(score, str) and score not in {"inf", "-inf"}:
        raise ValueError(f'the score {score[:40]!r} is not a number, "inf" or "-inf"')
    return float(score)


def _write_entry(value: bytes) -> list[Text] | Text:
    fields = fields_of(value)
    return text_of(value) if fields is None else list(map(text_of, fields))


def _parse_entry(entry: list[Text] | Text) -> bytes:
    if not isinstance(entry, list):
        return bytes_of(entry)
    if not entry or len(entry) % 2:
        raise ValueError("an entry of a stream needs fields, each followed by its value")
    return msgspec.msgpack.encode(list(map(bytes_of, entry)))


_WRITERS: Final[dict[str, Callable[[Any], Any]]] = {
    "hash": text_of,
    "zset": _write_score,
    "stream": _write_entry,
}
_PARSERS: Final[dict[str, Callable[[Any], Any]]] = {
    "hash": bytes_of,
    "zset": _parse_score,
    "stream": _parse_entry,
}
