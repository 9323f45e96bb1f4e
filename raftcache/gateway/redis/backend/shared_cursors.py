"""Shares the cursors of scans through the nodes, so that any gateway can continue a scan."""

import asyncio
from typing import Final

from raftcache.client.raw import NodeRequest
from raftcache.gateway.redis.commands.cursors import Cursors
from raftcache.limits import KEY_BYTES_MAX

from .nodes import GRACE_SECONDS, Nodes

_RECENT: Final = 16


class SharedCursors(Cursors):
    """The cursors of a gateway."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes.state)
        self._nodes = nodes
        self._sharing: asyncio.Task[object] | None = None

    def keep(self, added: list[tuple[int, bytes, int]]) -> None:
        """Store new cursors, and send them to the nodes.

        Older cursors that a scan has already continued from are not sent.
        """
        super().keep(added)
        nodes = self._nodes
        passed = {used for _, _, used in added[:-_RECENT]}
        for cursor, name, used in added:
            if len(name) <= KEY_BYTES_MAX and cursor not in passed:
                fields: NodeRequest = {"name": str(cursor), "value": name, "used": str(used)}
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
        if not number or self._get(number) is not None:
            return
        # Transactions and scripts do not wait for the nodes, so their cursor may be on its way.
        for pause in (0, GRACE_SECONDS):
            await asyncio.sleep(pause)
            context = self._nodes.backend.new_context()
            fields: NodeRequest = {"name": str(number)}
            for reply in await self._nodes.ask("redis_cursor", fields, context, of_all=True):
                if reply["value"] is not None:
                    self._table.put(str(number), reply["value"])
                    return
