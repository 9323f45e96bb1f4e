"""Computes with many 64-bit numbers at once, which are the lanes of one long integer.

Python allocates an object for the result of each operation on a 64-bit number. With lanes, one
multiplication, shift or XOR serves a whole column. Each lane has 128 bits, so that a product does
not reach the next lane.
"""

from array import array
from collections.abc import Iterable
from functools import lru_cache
from struct import Struct
from sys import byteorder


class Lanes:
    """Converts between ``count`` numbers and their integer. ``mask`` keeps 64 bits of each lane."""

    def __init__(self, count: int) -> None:
        self._layout = Struct("<" + "Q8x" * count)
        self.mask = self.join([2**64 - 1] * count)

    def join(self, numbers: Iterable[int]) -> int:
        """Return the integer with these numbers in its lanes."""
        return int.from_bytes(self._layout.pack(*numbers), "little")

    def split(self, joined: int) -> list[int]:
        """Return the lower 64 bits of each lane."""
        return list(self._layout.unpack(joined.to_bytes(self._layout.size, "little")))


@lru_cache(maxsize=16)
def lanes_for(count: int) -> Lanes:
    """Return lanes for this many numbers. Consecutive slices of a snapshot have similar counts."""
    return Lanes(count)


def little_endian_numbers(data: bytes) -> "array[int]":
    """Return the 64-bit numbers in ``data``, without creating an object for each number."""
    numbers = array("Q", data)
    if byteorder == "big":
        numbers.byteswap()
    return numbers
