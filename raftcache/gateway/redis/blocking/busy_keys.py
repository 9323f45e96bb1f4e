"""Remembers how many elements recent pops have left, so that the next pops need no read.

These lengths are only hints. If another client has taken the elements, a pop finds nothing, and
the key is forgotten.
"""

import time
from collections.abc import Hashable
from typing import Final

from raftcache.client.raw import Operation, Result

FRESH_SECONDS: Final = 1.0
"""How long a remembered length stays valid by default."""
KEYS_MAX: Final = 1_000
"""This also bounds the memory: only existing keys are remembered, each a few KiB at most."""


class BusyKeys:
    """The keys or consumer groups that had elements after their last pop at this gateway."""

    def __init__(self, fresh_seconds: float | None = None) -> None:
        self._fresh_seconds = fresh_seconds
        self._lengths: dict[Hashable, tuple[int, float]] = {}
        """Each length with its expiry, the oldest first."""

    def note(self, pop: Operation, result: Result) -> None:
        """Record how many elements a pop has left. The result of a failed request is empty."""
        keys = [pop["key"], *pop.get("others", ())]
        if result.get("members"):
            del keys[(result.get("position") or 0) + 1 :]
        for key in keys[:-1]:
            self.remember(key, 0)
        self.remember(keys[-1], result.get("length") or 0)

    def remember(self, key: Hashable, length: int) -> None:
        """Record how many elements are left."""
        self._lengths.pop(key, None)
        if length:
            self._lengths[key] = length, time.monotonic() + (self._fresh_seconds or FRESH_SECONDS)
        if len(self._lengths) > KEYS_MAX:
            del self._lengths[next(iter(self._lengths))]

    def length_of(self, key: Hashable) -> int:
        """Return how many elements a key probably has, or 0 if that is unknown."""
        length, expires_at = self._lengths.get(key, (0, 0))
        return length if length and time.monotonic() < expires_at else 0
