"""How the tools show the entries of a stream, which the store keeps as plain bytes."""

from typing import Final

import msgspec

_decode_fields: Final = msgspec.msgpack.Decoder(list[bytes]).decode


def id_text(entry_id: bytes) -> str:
    """Return an ID as Redis writes it."""
    return f"{int.from_bytes(entry_id[:8])}-{int.from_bytes(entry_id[8:])}"


def fields_of(value: bytes) -> list[bytes] | None:
    """Return the fields and values of an entry in turn; None: no Redis gateway has written it."""
    try:
        return _decode_fields(value)
    except msgspec.DecodeError:
        return None
