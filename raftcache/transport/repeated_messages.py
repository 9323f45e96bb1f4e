"""Recognises the requests that clients repeat because an overloaded node has not answered yet.

A client with a short timeout sends each request many times. To read all copies costs a node enough;
to process and answer them costs much more.
"""

import time
from collections.abc import Callable
from typing import Final

REPEATED_S: Final = 0.5
"""How long after a request its copies are dropped. Larger: a client that has discarded a reply
waits longer for another one. Smaller: more replies are sent more than once."""
REPEATED_BYTES_MIN: Final = 1024
"""To process a smaller request costs hardly more than to recognise its copies."""
REMEMBERED_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size of all remembered requests."""


class RepeatedMessages:
    """Remembers the last message of each client while a node is overloaded.

    ``may_drop`` returns whether a request takes effect only once, however often it arrives.
    """

    def __init__(self, may_drop: Callable[[bytes], bool]) -> None:
        self._may_drop = may_drop
        self._last: dict[bytes, tuple[list[bytes], float]] = {}
        """By routing id, with the time until which copies are dropped."""
        self._size_bytes = 0
        self._active_until = 0.0

    def update(self, *, is_overloaded: bool) -> bool:
        """Return whether the node is overloaded, or was a moment ago: then use :meth:`has`."""
        if is_overloaded:
            self._active_until = time.monotonic() + REPEATED_S
        elif self._active_until and time.monotonic() >= self._active_until:
            self._active_until = 0.0
            self._forget()
        return self._active_until > 0

    def has(self, frames: list[bytes]) -> bool:
        """Return whether this message is a copy of the client's last one, and can be dropped.

        Otherwise remember it.
        """
        now = time.monotonic()
        last, until = self._last.get(frames[0], _NOTHING)
        # Ask about the earlier message, because Python knows its hash already.
        if frames == last and now < until and self._may_drop(last[-1]):
            return True
        self._size_bytes += len(frames[-1]) - len(last[-1])
        if self._size_bytes > REMEMBERED_BYTES_MAX:
            self._forget()
            self._size_bytes = len(frames[-1])
        self._last[frames[0]] = frames, now + REPEATED_S
        return False

    def _forget(self) -> None:
        self._last.clear()
        self._size_bytes = 0


_NOTHING: Final = ([b""], 0.0)
