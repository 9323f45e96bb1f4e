"""Decodes the path and the query of a URL.

Keys are bytes. Each segment of the path is percent-decoded separately, so a key can contain a slash
or any other byte (``%2F``, ``%00``, ``%FF``).

A route declares the type of its query. Each field of that type is a parameter: ``bytes`` for any
bytes, otherwise text, which is converted to a number or bool if the field has that type. Nothing
unknown is ignored, because a misspelled parameter would change the meaning of the request.
"""

import functools
import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import unquote_to_bytes

import msgspec

from raftcache.limits import KEY_BYTES_MAX, TTL_MS_MAX

from .responses import HttpError

_UNITS_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}
_TTL = re.compile(r"([0-9]{1,15})(ms|s|m|h)", re.ASCII)
_BROKEN_PERCENT = re.compile(r"%(?![0-9A-Fa-f]{2})")
_ABSOLUTE = re.compile(r"http://([^/?#]*)(.*)", re.IGNORECASE | re.DOTALL)

QUESTION_MARK: Final = "write a question mark in a key as %3F"


def split_absolute(raw: str) -> tuple[str | None, str]:
    """Split a target in absolute form, as sent to proxies, into its host and path."""
    found = None if raw.startswith("/") else _ABSOLUTE.fullmatch(raw)
    if found is None:
        return None, raw
    return found[1], found[2] if found[2].startswith("/") else f"/{found[2]}"


def seconds_of(ttl: str) -> float:
    """Return the seconds of a time to live such as ``30s``.

    Raises:
        HttpError: The text is malformed, 0 or longer than 100 years.
    """
    found = _TTL.fullmatch(ttl)
    if found is None:
        raise HttpError(
            HTTPStatus.BAD_REQUEST,
            "?ttl= needs a whole number of ms, s, m or h, as in ?ttl=30s",
        )
    milliseconds = int(found[1]) * _UNITS_MS[found[2]]
    if not 1 <= milliseconds <= TTL_MS_MAX:
        raise HttpError(HTTPStatus.BAD_REQUEST, "a time to live must be from 1 ms to 100 years")
    return milliseconds / 1_000


def checked_key(key: bytes) -> bytes:
    """Return a key if its length is allowed.

    Raises:
        HttpError: The key is empty or too long.
    """
    if not key:
        message = f"the key is empty: it must have 1 to {KEY_BYTES_MAX} bytes"
        raise HttpError(HTTPStatus.BAD_REQUEST, message)
    if len(key) > KEY_BYTES_MAX:
        raise HttpError(
            HTTPStatus.REQUEST_URI_TOO_LONG,
            f"the key has {len(key)} bytes: the maximum is {KEY_BYTES_MAX}",
        )
    return key


def checked_prefix(prefix: bytes) -> bytes:
    """Return a prefix of keys if its length is allowed.

    Raises:
        HttpError: The prefix is too long.
    """
    return checked_key(prefix) if prefix else prefix


def decoded(segment: str) -> bytes:
    """Return a percent-decoded part of a URL.

    Raises:
        HttpError: A percent sign is not followed by two hexadecimal digits.
    """
    if "%" not in segment and segment.isascii():
        return segment.encode()
    if _BROKEN_PERCENT.search(segment):
        raise HttpError(
            HTTPStatus.BAD_REQUEST, "a percent sign must be followed by two hexadecimal digits"
        )
    return unquote_to_bytes(segment.encode("utf-8", "surrogateescape"))


def parse_query(kind: type[msgspec.Struct] | None, query: str | None) -> Any:
    """Return the query as an instance of ``kind``. ``query`` is None if the URL has no ``?``.

    Raises:
        HttpError: The query has an unknown or repeated parameter, or a value of another type.
    """
    if kind is None:
        if query is None:
            return None
        raise _malformed(f"there are no parameters here; {QUESTION_MARK}")
    values: dict[str, bytes | str] = {}
    known = _parameters(kind)
    for part in () if query is None else query.split("&"):
        name, _, value = part.partition("=")
        if name not in known or name in values:
            what = "is repeated" if name in values else "does not exist here"
            names = ", ".join(f"?{other}=" for other in known)
            raise _malformed(f"this parameter {what}; the parameters are {names}; {QUESTION_MARK}")
        values[name] = _value(name, value, is_bytes=known[name])
    try:
        return msgspec.convert(values, kind, strict=False, builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        raise _malformed(f"malformed parameter: {error}") from None


@functools.cache
def _parameters(kind: type[msgspec.Struct]) -> Mapping[str, bool]:
    """Return the names of all parameters, and whether each is bytes."""
    schema = msgspec.inspect.type_info(kind)
    assert isinstance(schema, msgspec.inspect.StructType), "a query is a Struct"
    return {field.encode_name: _is_bytes(field.type) for field in schema.fields}


def _is_bytes(kind: msgspec.inspect.Type) -> bool:
    if isinstance(kind, msgspec.inspect.Metadata):
        return _is_bytes(kind.type)
    if isinstance(kind, msgspec.inspect.UnionType):
        return any(_is_bytes(member) for member in kind.types)
    return isinstance(kind, msgspec.inspect.BytesType)


def _value(name: str, value: str, *, is_bytes: bool) -> bytes | str:
    found = decoded(value.replace("+", "%20"))
    if is_bytes:
        return found
    if found.lower() == b"null":  # msgspec would convert it to None, as if it had been left out.
        raise _malformed(f"?{name}= cannot be null: leave it out")
    try:
        return found.decode()
    except UnicodeDecodeError:
        raise _malformed(f"?{name}= is not UTF-8 text") from None


def _malformed(message: str) -> HttpError:
    return HttpError(HTTPStatus.BAD_REQUEST, message)
