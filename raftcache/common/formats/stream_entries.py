"""Decodes stream entries for display in tools. The store keeps them as opaque bytes."""

from typing import Final

import msgspec

_decode_fields: Final = msgspec.msgpack.Decoder(list[bytes]).decode


def id_text(entry_id: bytes) -> str:
    """Return an ID as Redis writes it."""
    return f"{int.from_bytes(entry_id[:8])}-{int.from_bytes(entry_id[8:])}"


def fields_of(value: bytes) -> list[bytes] | None:
    """Return an entry's alternating fields and values, or None if it has another format."""
    try:
        return _decode_fields(value)
    except msgspec.DecodeError:
        return None
