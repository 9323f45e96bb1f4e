"""Finds the strings in the arguments of a script, any of which may be the ID of a job.

BullMQ packs the ID and other arguments into an array of MessagePack.
"""

import contextlib
from typing import Final, TypeAlias

import msgspec

from ..messages import Script

Position: TypeAlias = tuple[int, int]
"""The index of an argument, and the index within its packed array."""

_ARGUMENTS_MAX: Final = 16
_ARGUMENT_BYTES_MAX: Final = 1_024
"""Only the first ``_ARGUMENTS_MAX`` arguments are searched, and longer arguments than this are
skipped."""
_SHORT_ARRAYS: Final = range(0x90, 0xA0)
_STRING_HEADER_BYTES: Final = dict.fromkeys(range(0xA0, 0xC0), 1) | {0xD9: 2}
"""These two constants are looked up by the first byte of a MessagePack value."""
_split_array: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def strings_by_position(call: Script) -> dict[Position, bytes]:
    """Return the non-empty strings in the arguments."""
    return {
        (position, index): string
        for position, argument in enumerate(call.arguments[:_ARGUMENTS_MAX])
        for index, string in _strings_in(argument)
        if string
    }


def _strings_in(argument: bytes) -> list[tuple[int, bytes]]:
    """Return the strings of a packed array with their indexes, or else the argument itself."""
    if not 0 < len(argument) <= _ARGUMENT_BYTES_MAX:
        return []
    if argument[0] in _SHORT_ARRAYS:
        with contextlib.suppress(msgspec.DecodeError, RecursionError):
            return [
                (index, item[header_bytes:])
                for index, item in enumerate(map(bytes, _split_array(argument)))
                if (header_bytes := _STRING_HEADER_BYTES.get(item[0]))
            ]
    return [(0, argument)]
