"""The cursors of ``SCAN``. Clients need numbers, but a scan continues after a key."""

import secrets
from collections import OrderedDict
from typing import Final

from ..replies import ReplyError

CURSORS_MAX: Final = 10_000
"""How many unused cursors are kept, and as many used ones. Each holds a key."""

_NUMBERS: Final = 2**53 - 1  # JavaScript represents them exactly


class Cursors:
    """The cursors of one gateway. They are random, so that no other process knows them.

    Used ones are kept apart, for a client that repeats a command. So a long scan does not displace
    the cursor of a slow one.
    """

    def __init__(self) -> None:
        self._unused: OrderedDict[int, bytes] = OrderedDict()
        self._used: OrderedDict[int, bytes] = OrderedDict()

    def add(self, name: bytes) -> int:
        """Return a new cursor, which continues after ``name``."""
        cursor = 1 + secrets.randbelow(_NUMBERS)
        _keep(self._unused, cursor, name)
        return cursor

    def use(self, cursor: int) -> bytes:
        """Return the name after which a cursor continues."""
        name = self._unused.pop(cursor, self._used.get(cursor))
        if name is None:
            raise ReplyError(
                "ERR invalid cursor: it is too old, or from another gateway or before a restart;"
                " start again with cursor 0"
            )
        _keep(self._used, cursor, name)
        return name


def _keep(cursors: OrderedDict[int, bytes], cursor: int, name: bytes) -> None:
    cursors[cursor] = name
    if len(cursors) > CURSORS_MAX:
        cursors.popitem(last=False)
