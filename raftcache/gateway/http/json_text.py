"""Documents in JSON. Keys and values are strings if they are text, else ``{"b64": "..."}``."""

from decimal import Decimal
from typing import Annotated, Final, TypeAlias, TypeVar

import msgspec

from raftcache.limits import KEY_BYTES_MAX

_BASE64: Final = {
    "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
}


class Binary(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Bytes that are not UTF-8 text, as base64."""

    b64: Annotated[bytes, msgspec.Meta(extra_json_schema=_BASE64)]


class BinaryKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A key that is not UTF-8 text, as base64."""

    b64: Annotated[
        bytes, msgspec.Meta(min_length=1, max_length=KEY_BYTES_MAX, extra_json_schema=_BASE64)
    ]


Text: TypeAlias = str | Binary
Key: TypeAlias = Annotated[str, msgspec.Meta(min_length=1, max_length=KEY_BYTES_MAX)] | BinaryKey


T = TypeVar("T")


def read_document(body: bytes, kind: type[T]) -> T:
    """Return a document of this type. A number such as ``60.0`` is an integer, as in JSON Schema.

    Raises:
        msgspec.DecodeError: The text is not JSON, of another type, or nested too deeply.
        UnicodeDecodeError: The text is not UTF-8.
    """
    try:
        try:
            return msgspec.json.decode(body, type=kind)
        except msgspec.ValidationError:
            return msgspec.convert(_decode_untyped(body), kind)
    except RecursionError:
        raise msgspec.DecodeError("it is nested too deeply") from None
    except ArithmeticError:
        raise msgspec.DecodeError("a number is out of range") from None


def _number(text: str) -> int | float:
    number = Decimal(text)
    is_whole = -_INTEGER_MAX <= number <= _INTEGER_MAX and number == int(number)
    return int(number) if is_whole else float(text)


_INTEGER_MAX: Final = 2**63
_decode_untyped: Final = msgspec.json.Decoder(float_hook=_number).decode


def text_of(data: bytes) -> Text:
    """Return a key or value for JSON."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Binary(data)


def bytes_of(text: Text | BinaryKey) -> bytes:
    """Return the bytes of a key or value from JSON."""
    return text.encode() if isinstance(text, str) else text.b64
