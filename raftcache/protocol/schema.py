"""The decoders of the requests that :mod:`raftcache.operations` defines.

msgspec has no union of bytes and str. So each class is decoded in one of three ways: with keys and
values as bin (MessagePack, the normal case), as text or base64 (JSON), or as ``Raw`` (*leniently*:
MessagePack with str, and all frames that the first decoder refused).
"""

from typing import Any, Final, Union

import msgspec
from msgspec import Raw

from raftcache.operations import OPERATIONS, AnyWire, Base64, GroupWire, Scalar

REQUEST_WIRES: Final = {name: row.request for name, row in OPERATIONS.items()}
"""All requests, by name."""

OPERATION_WIRES: Final = {name: row.request for name, row in OPERATIONS.items() if row.in_batch}
"""Operations that can be part of a batch, by name."""

NESTED_WIRES: Final[dict[str, type[AnyWire]]] = {**OPERATION_WIRES, "group": GroupWire}
"""The same for a group."""


def _union(wires: dict[str, type[AnyWire]], identity: Any, text: Any) -> Any:
    return Union[tuple(wire[identity, text] for wire in wires.values())]  # type: ignore[index] # noqa: UP007 - made of a tuple


class Decoders(msgspec.Struct, frozen=True):
    """The decoders of requests and of the operations in them, for one encoding."""

    request: Any
    request_leniently: Any
    operation: Any
    operation_leniently: Any


def _decoders(decoder: Any, text: Any) -> Decoders:
    return Decoders(
        request=decoder(_union(REQUEST_WIRES, Scalar, text)).decode,
        request_leniently=decoder(_union(REQUEST_WIRES, Raw, Raw)).decode,
        operation=decoder(_union(NESTED_WIRES, Scalar, text)).decode,
        operation_leniently=decoder(_union(NESTED_WIRES, Raw, Raw)).decode,
    )


FROM_MSGPACK: Final = _decoders(msgspec.msgpack.Decoder, bytes)
FROM_JSON: Final = _decoders(msgspec.json.Decoder, str | Base64)

UNDECODABLE: Final = (msgspec.MsgspecError, RecursionError, ValueError, OverflowError, MemoryError)
"""All exceptions that decoding invalid bytes can raise (ValueError: text that is not UTF-8)."""


def decode_as(data: Any, kind: Any, *, json: bool) -> Any:
    """Decode ``data`` as ``kind``, or raise one of :data:`UNDECODABLE`."""
    return (msgspec.json if json else msgspec.msgpack).decode(data, type=kind)
