"""Finds the IDs in the arguments of many calls of a script, for ``read_ahead``.

A bulk call of a job system runs one script for each job, with the job's ID at the same position
of the arguments. BullMQ packs the ID and other arguments into an array of MessagePack.
"""

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from ..messages import Script, Task

_ARGUMENTS_MAX: Final = 16
_ARGUMENT_BYTES_MAX: Final = 1_024
"""Later and longer arguments are not searched."""
_SHORT_ARRAYS: Final = range(0x90, 0xA0)
_STRING_HEADER_BYTES: Final = dict.fromkeys(range(0xA0, 0xC0), 1) | {0xD9: 2}
"""Both are by the first byte of a value in MessagePack."""
_split_array: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def values_by_position(tasks: Iterable[Task]) -> Iterator[list[bytes]]:
    """Yield the distinct strings that the calls of one script have at one position."""
    values: defaultdict[tuple[str, int, int], dict[bytes, None]] = defaultdict(dict)
    for task in tasks:
        if isinstance(task, Script):
            for position, argument in enumerate(task.arguments[:_ARGUMENTS_MAX]):
                for index, string in _strings_in(argument):
                    values[task.digest, position, index][string] = None
    yield from map(list, values.values())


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
