"""Checks the keys, values, revisions and ids of requests, in both encodings.

Fields that were decoded leniently are still ``Raw`` here (see ``schema``). Each function raises a
:class:`~raftcache.protocol.refusals.FieldError` that names the field.
"""

from base64 import b64decode
from collections.abc import Callable, Sequence
from functools import cache
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET

from raftcache.limits import BATCH_OPS_MAX, ID_BYTES_MAX, KEY_BYTES_MAX
from raftcache.operations import Base64, Scalar

from .refusals import FieldError, shown
from .schema import UNDECODABLE, decode_as

_REVISION_DIGITS_MAX: Final = 19


def key_of(
    raw: Any, *, json: bool, name: str = "key", what: str = "key", limit: int = KEY_BYTES_MAX
) -> bytes:
    """Return a key, or ``what`` else identifies something, if its length is allowed."""
    key = raw if type(raw) is bytes else bytes_of(raw, json=json, name=name)
    if 0 < len(key) <= limit:
        return key
    if not key:
        raise FieldError("bad_request", f"`{name}` is empty: a {what} has 1 to {limit} bytes")
    raise FieldError("too_large", f"`{name}` has {len(key)} bytes: a {what} has at most {limit}")


def bound_of(raw: Any, *, json: bool, name: str) -> bytes:
    """Return the start or end of a range: a key, or empty bytes."""
    bound = bytes_of(raw, json=json, name=name)
    return key_of(bound, json=json, name=name) if bound else bound


def bytes_of(raw: Any, *, json: bool, name: str) -> bytes:
    """Return a binary or text field as bytes; in JSON it can also be base64."""
    if type(raw) is msgspec.Raw:
        kinds: tuple[Any, ...] = (str | Base64,) if json else (bytes, str)
        raw = decode_field(raw, *kinds, json=json)
        if raw is None:
            wanted = 'a string or {"b64": "…"}' if json else "bin or str"
            raise FieldError("bad_request", f"`{name}` must be {wanted}, and text be UTF-8")
    if type(raw) is bytes:
        return raw
    if type(raw) is str:
        return raw.encode()
    try:
        return b64decode(raw.b64, validate=True)
    except ValueError as error:
        raise FieldError("bad_request", f"`{name}`: `b64` is not valid base64: {error}") from None


def decode_field(raw: msgspec.Raw, *kinds: Any, json: bool) -> Any:
    """Decode a field as the first possible one of ``kinds``, or return None.

    None of the kinds is a container, so large nested data is refused without being built.
    """
    for kind in kinds:
        try:
            return decode_as(raw, kind, json=json)
        except UNDECODABLE:
            continue
    return None


def operations_of(
    raw: Any, *, json: bool, name: str = "ops", most: int = BATCH_OPS_MAX
) -> Sequence[msgspec.Raw]:
    """Return the operations of a batch, or another list, without decoding the elements."""
    if raw is UNSET:
        return ()
    try:
        if not json or len(raw) <= _FEW_OPS_BYTES:
            return _list_decoder(most, json=json)(raw)
        return [
            op for op in msgspec.structs.astuple(_long_json_decoder(most)(raw)) if op is not None
        ]
    except RecursionError:
        raise FieldError("bad_request", f"`{name}` is nested too deeply") from None
    except UNDECODABLE:
        if memoryview(raw)[0] in (_JSON_ARRAYS if json else _MSGPACK_ARRAYS):
            raise FieldError("too_large", f"`{name}` may have {most} operations at most") from None
        raise FieldError("bad_request", f"`{name}` must be an array of operations") from None


_FEW_OPS_BYTES: Final = 64 * 1024
_JSON_ARRAYS: Final = frozenset(b"[")
_MSGPACK_ARRAYS: Final = frozenset({*range(0x90, 0xA0), 0xDC, 0xDD})


@cache
def _list_decoder(most: int, *, json: bool) -> Callable[[msgspec.Raw], Sequence[msgspec.Raw]]:
    kind = Annotated[list[msgspec.Raw], msgspec.Meta(max_length=most)]
    return (msgspec.json.Decoder(kind) if json else msgspec.msgpack.Decoder(kind)).decode


@cache
def _long_json_decoder(most: int) -> Callable[[msgspec.Raw], msgspec.Struct]:
    """Return a decoder that stops at the first element that is too many.

    A JSON array does not start with its length. So a list of two million zeros would be built
    before its length is checked (0.2 s). This takes 10 us, so it is not used for small batches.
    """
    fields = [(f"op{position}", msgspec.Raw, None) for position in range(most)]
    kind = msgspec.defstruct("_ManyOps", fields, array_like=True, forbid_unknown_fields=True)
    return msgspec.json.Decoder(kind).decode


def revision_of(raw: Any, *, json: bool, name: str) -> int | None:
    """Return a revision, or None if the field is missing."""
    if raw is UNSET:
        return None
    if type(raw) is int:
        return raw
    if json and type(raw) is str and raw.isascii() and raw.isdigit():
        revision = int(raw) if len(raw) <= _REVISION_DIGITS_MAX else 2**63
        if revision < 2**63:
            return revision
    raise FieldError("bad_request", f"`{name}` must be a whole number from 0, not {shown(raw)}")


def id_of(raw: Any, *, json: bool) -> Scalar | bytes:
    """Return the id of a request: null, a boolean, a 64-bit number, or a short text or bin."""
    if type(raw) is msgspec.Raw:
        kinds: tuple[Any, ...] = (Scalar,) if json else (Scalar, bytes)
        identity = decode_field(raw, *kinds, json=json)
        if identity is None and bytes(raw) not in _NULLS:
            raise FieldError("bad_request", "`id` must be null, true, false, a number or a string")
    else:
        identity = raw
    if type(identity) is int and not -(2**63) <= identity < 2**64:
        raise FieldError("bad_request", "`id` must fit in 64 bits")
    if isinstance(identity, str | bytes) and len(identity) > ID_BYTES_MAX:
        raise FieldError(
            "bad_request", f"`id` has length {len(identity)}: the limit is {ID_BYTES_MAX}"
        )
    checked: Scalar | bytes = identity
    return checked


_NULLS: Final = (b"null", b"\xc0")
