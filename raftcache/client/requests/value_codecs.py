"""Codecs: how the client converts between values and stored bytes.

Keys are always bytes. Methods also accept a str as a key and encode it as UTF-8.
"""

import json
import math
from collections.abc import Callable
from datetime import timedelta
from numbers import Real
from typing import TYPE_CHECKING, Any, Final, Generic, Literal, TypeAlias

import msgspec

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    V = TypeVar("V", default=bytes)
    """The type of a client's values: bytes by default, otherwise the type of its codec."""
else:
    from typing import TypeVar

    V = TypeVar("V")

Text: TypeAlias = str | bytes
"""A key, or a value of a client without a codec."""

Seconds: TypeAlias = float | timedelta
"""A duration: a number of seconds, or a ``timedelta``."""

StrCodec: TypeAlias = Literal["str"]
AnyCodec: TypeAlias = Literal["json", "msgpack"]
"""Codecs whose decoded type is not known statically."""
CodecName: TypeAlias = Literal["bytes"] | StrCodec | AnyCodec


class Codec(msgspec.Struct, Generic[V], frozen=True):
    """A pair of functions that convert values to bytes and back.

    ``encode`` receives the values that are passed to the client's methods; ``decode`` returns the
    values that the methods return.
    """

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], V]


class Stored(msgspec.Struct, frozen=True):
    """A value that is encoded already."""

    value: bytes


def as_bytes(text: Text | bytearray | memoryview) -> bytes:
    """Return a key, or a value of a client without a codec, as bytes."""
    if type(text) is bytes:  # a subclass can't be encoded in a request
        return text
    if isinstance(text, str):
        return text.encode()
    if isinstance(text, bytes | bytearray | memoryview):
        return bytes(text)
    raise TypeError(
        f"expected bytes or str, not {type(text).__name__}: keys have no other types; for such"
        " values, create the client with a codec, such as codec='json'"
    )


def seconds_of(duration: Seconds, name: str = "timeout") -> float:
    """Return a duration as a number of seconds. :mod:`.durations` checks its range.

    Raises:
        TypeError: The value is neither a number nor a ``timedelta``. A bool does not count as a
            number.
        ValueError: The value is NaN.
    """
    if type(duration) is not float and type(duration) is not int:
        if isinstance(duration, timedelta):
            return duration.total_seconds()
        if type(duration) is bool or not issubclass(type(duration), Real):
            raise TypeError(
                f"{name} is {duration!r}: it must be a number of seconds or a timedelta"
            )
    try:
        if math.isnan(duration):
            raise ValueError(f"{name} is nan s: it must be a number of seconds")
    except OverflowError:  # an integer that is too large for a float
        return math.inf if duration > 0 else -math.inf
    return float(duration)


def encoded(codec: Codec[Any], value: object) -> bytes:
    """Encode a value."""
    if isinstance(value, Stored):
        return value.value
    stored = codec.encode(value)
    if not isinstance(stored, bytes):
        raise TypeError(
            f"the codec's encode returned {type(stored).__name__}: it must return bytes"
        )
    return stored if type(stored) is bytes else bytes(stored)


def require_int(name: str, number: int) -> int:
    """Return ``number`` after checking that it is a 64-bit integer.

    This is checked before sending: a wrong number in a batch would make the whole request fail.
    """
    if not isinstance(number, int):
        raise TypeError(f"{name} is {number!r}: it must be an integer")
    if not -(1 << 63) <= number < 1 << 63:
        raise ValueError(f"{name} is {number}: it must fit in a signed 64-bit integer")
    return number


def _to_json(value: object) -> bytes:
    """Encode a value as JSON.

    Raises:
        ValueError: The JSON would lose information. NaN and infinity would become null, and two
            dict keys with the same text (1 and "1") would become one.
    """
    stored = msgspec.json.encode(value)
    if b"null" in stored:
        _check_numbers(value)
    if msgspec.json.encode(msgspec.json.decode(stored)) != stored:
        _check_keys(stored)
    return stored


def _check_numbers(value: object) -> None:
    plain = msgspec.to_builtins(value, enc_hook=_plain_raw)
    try:
        json.dumps(plain, allow_nan=False)
    except ValueError as error:
        raise ValueError(
            "JSON has no NaN or infinity and would store null: replace them with None or a string,"
            " or use codec='msgpack'"
        ) from error


def _plain_raw(value: object) -> object:
    if isinstance(value, msgspec.Raw):
        return msgspec.json.decode(value)
    raise NotImplementedError


def _check_keys(stored: bytes) -> None:
    def check(pairs: list[tuple[str, Any]]) -> None:
        names = [name for name, _ in pairs]
        if len(set(names)) < len(names):
            twice = next(name for name in names if names.count(name) > 1)
            raise ValueError(
                f"two keys of a dict are both {twice!r} in JSON, so one of them would be lost: use"
                " keys of one type, or codec='msgpack'"
            )

    json.loads(stored, object_pairs_hook=check)


BYTES: Final[Codec[bytes]] = Codec(as_bytes, bytes)
STR: Final[Codec[str]] = Codec(as_bytes, bytes.decode)
JSON: Final[Codec[Any]] = Codec(_to_json, msgspec.json.decode)
MSGPACK: Final[Codec[Any]] = Codec(msgspec.msgpack.encode, msgspec.msgpack.decode)

_BY_NAME: Final[dict[str, Codec[Any]]] = {
    "bytes": BYTES,
    "str": STR,
    "json": JSON,
    "msgpack": MSGPACK,
}


def codec_of(codec: CodecName | Codec[Any]) -> Codec[Any]:
    """Return the codec with this name, or ``codec`` itself if it is one.

    Raises:
        ValueError: There is no codec with this name.
    """
    if isinstance(codec, Codec):
        return codec
    found = _BY_NAME.get(codec)
    if found is None:
        raise ValueError(f"codec is {codec!r}: it must be one of {', '.join(_BY_NAME)}, or a Codec")
    return found
