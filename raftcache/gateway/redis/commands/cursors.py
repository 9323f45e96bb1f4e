"""The cursors of scans. Clients need numbers, but a scan continues at a key or a member."""

import asyncio
import secrets
from typing import Final

from ....common.redis_state import RedisState
from ....limits import KEY_BYTES_MAX
from ..nodes import GRACE_SECONDS, Nodes
from ..replies import ReplyError

_NUMBERS: Final = 10**14 - 1  # Lua prints 14 digits.
_RECENT: Final = 16


class Cursors:
    """Random numbers for keys. Other gateways get them from the ``nodes``."""

    def __init__(self, nodes: Nodes | None = None) -> None:
        self._nodes = nodes
        self._table = (RedisState() if nodes is None else nodes.state).cursors
        self._long = RedisState().cursors
        """Those for members that are longer than any key, which the nodes refuse."""
        self._sharing: asyncio.Task[object] | None = None

    def add(self, name: bytes, used: int = 0) -> int:
        """Return a new cursor, which continues after ``name``, and follows the one ``used``."""
        cursor = 1 + secrets.randbelow(_NUMBERS)
        self.keep([(cursor, name, used)])
        return cursor

    def keep(self, added: list[tuple[int, bytes, int]]) -> None:
        """Keep new cursors. The nodes get them too, except those that a long scan has passed."""
        nodes = self._nodes
        passed = {used for _, _, used in added[:-_RECENT]}
        for cursor, name, used in added:
            if len(name) > KEY_BYTES_MAX:
                self._long.put(str(cursor), name)
                continue
            self._table.put(str(cursor), name)
            if nodes is not None and cursor not in passed:
                fields = {"name": str(cursor), "value": name, "used": str(used)}
                self._sharing = nodes.backend.start(nodes.try_to_ask("redis_cursor", fields))

    async def wait_until_shared(self) -> None:
        """Wait until the nodes have the newest cursor."""
        if self._sharing is not None and not self._sharing.done():
            await asyncio.wait([self._sharing])

    async def fetch(self, argument: bytes) -> None:
        """Get the cursor that a command names from the nodes, if this gateway lacks it.

        Raises:
            ReplyError: No node has answered.
        """
        number = int(argument) if len(argument) <= 20 and argument.isdigit() else 0
        if not number or self._nodes is None or self._get(number) is not None:
            return
        # Transactions and scripts do not wait for the nodes, so their cursor may be on its way.
        for pause in (0, GRACE_SECONDS):
            await asyncio.sleep(pause)
            for reply in await self._nodes.ask("redis_cursor", {"name": str(number)}, of_all=True):
                if reply["value"] is not None:
                    self._table.put(str(number), reply["value"])
                    return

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
