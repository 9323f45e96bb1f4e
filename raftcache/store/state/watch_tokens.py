"""Marks, with which a client finds out whether anything has happened to a key since it looked.

A revision can't show that: a new deadline takes none, and a key that was created and deleted again
has none. A mark is a number that a key has, whether it exists or not, until its next change. No
number is given twice. The marks are replicated state.
"""

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from .reply_cache import mixed

MARKS_VERSION: Final = 5
"""The first version of commands with marks."""
MARKS_MAX: Final = 10_000
"""How many keys have a mark. Beyond that, the one that was marked longest ago loses it."""


class Marks:
    """``numbers`` has the mark of each key, in the order in which they were last requested.

    ``last`` is the highest number so far, and ``key_bytes`` the length of all keys.
    """

    def __init__(self) -> None:
        self.numbers: OrderedDict[bytes, int] = OrderedDict()
        self.last = 0
        self.key_bytes = 0

    def mark(self, key: bytes) -> int:
        """Return the mark of a key, which gets one if it has none."""
        if key in self.numbers:
            self.numbers.move_to_end(key)
        else:
            self.last += 1
            self.add(key, self.last)
            if len(self.numbers) > MARKS_MAX:
                self.remove([next(iter(self.numbers))])
        return self.numbers[key]

    def add(self, key: bytes, number: int) -> None:
        """Give a mark to a key that has none."""
        self.numbers[key] = number
        self.key_bytes += len(key)

    def remove(self, keys: Iterable[bytes]) -> None:
        """Remove the marks of these keys, if they have any."""
        for key in filter(self.numbers.__contains__, keys):
            del self.numbers[key]
            self.key_bytes -= len(key)

    def digest(self) -> int:
        """Return a 64-bit digest of the totals; 0 if there never was a mark."""
        return mixed(self.last, len(self.numbers), self.key_bytes, 0) if self.last else 0
