"""Tells which keys of an input may be repeated, with eight bytes of memory for each key."""

from array import array
from collections import Counter
from collections.abc import Iterable
from typing import Final

_PARTS: Final = 256


class KeyHashes:
    """The hashes of keys. They are kept in parts, so that only a few at a time become objects."""

    def __init__(self) -> None:
        self._parts = [array("q") for _ in range(_PARTS)]

    def add(self, keys: Iterable[bytes]) -> None:
        """Take note of keys."""
        for number in map(hash, keys):
            self._parts[number % _PARTS].append(number)

    def repeated(self) -> set[int]:
        """Return each ``hash`` that was added more than once. Different keys may have the same."""
        counts = map(Counter, self._parts)
        return {number for part in counts for number, count in part.items() if count > 1}
