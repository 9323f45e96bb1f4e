"""The cursors of scans. Clients need numbers, but a scan continues at a key or a member."""

import secrets
from typing import Final

from raftcache.common.formats.redis_state import RedisState
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.limits import KEY_BYTES_MAX

_NUMBERS: Final = 10**14 - 1  # Lua prints 14 digits.


class Cursors:
    """Random numbers for keys."""

    def __init__(self, state: RedisState | None = None) -> None:
        self._table = (RedisState() if state is None else state).cursors
        self._long = RedisState().cursors
        """The cursors at members that are longer than any key. The nodes refuse to store them."""

    def add(self, name: bytes, used: int = 0) -> int:
        """Return a new cursor, which continues after ``name``, and follows the one ``used``."""
        cursor = 1 + secrets.randbelow(_NUMBERS)
        self.keep([(cursor, name, used)])
        return cursor

    def keep(self, added: list[tuple[int, bytes, int]]) -> None:
        """Keep new cursors."""
        for cursor, name, _ in added:
            (self._long if len(name) > KEY_BYTES_MAX else self._table).put(str(cursor), name)

    def use(self, cursor: int) -> bytes:
        """Return the name after which a cursor continues."""
        name = self._get(cursor)
        if name is None:
            raise ReplyError(
                "ERR invalid cursor: it is too old, or from another gateway or before a restart;"
                " start again with cursor 0"
            )
        return name

    def _get(self, cursor: int) -> bytes | None:
        return self._long.get(str(cursor)) or self._table.get(str(cursor))
