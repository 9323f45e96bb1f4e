"""The texts of the loaded scripts, which gateways share through the nodes.

``SCRIPT FLUSH`` begins a new generation at the nodes. A gateway uses its own copies only within
``LEASE_SECONDS`` after it has asked for the generation, and the flush waits that long. So no
gateway runs a flushed script, although most calls ask no node.
"""

import asyncio
import time
from typing import Final

from raftcache.client.raw import NodeRequest, Result
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.nodes import Nodes, SharedRefresh
from raftcache.gateway.redis.commands.databases import unix_ms
from raftcache.limits import SESSION_NUMBER_MAX

from .sandbox import digest_of

LEASE_SECONDS: Final = 0.1
RENEWAL_SECONDS: Final = 5.0
"""The nodes get a script that is in use this often: they may have restarted or dropped it."""


class ScriptCache:
    """The scripts by their digests. Methods raise a ``ReplyError`` if no node answers."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._copies = nodes.state.scripts
        self._lease = SharedRefresh(self._ask_for_generation)
        self._renewed: set[str] = set()
        self._renewal_due = 0.0

    async def drop_flushed(self) -> None:
        """Learn of flushes at other gateways. Call it between a command's arrival and its start."""
        await self._lease.wait(LEASE_SECONDS)

    def find_here(self, digest: str) -> bytes | None:
        """Return a script of which this gateway has a copy."""
        source = self._copies.get(digest)
        if source is not None and digest not in self._renewed:
            self._renewed.add(digest)
            fields: NodeRequest = {
                "name": digest,
                "value": source,
                "generation": self._copies.generation,
            }
            self._nodes.backend.start(self._nodes.try_to_ask("redis_script", fields))
        return source

    async def find(self, argument: bytes, context: CommandContext) -> bytes | None:
        """Return the script with this digest, whichever gateway has loaded it."""
        if len(argument) != 40 or not argument.isalnum():
            return None
        digest = argument.decode().lower()
        if (source := self.find_here(digest)) is not None:
            return source
        before = self._copies.generation
        replies = await self._nodes.ask("redis_script", {"name": digest}, context, of_all=True)
        newest = self._note_generation(replies)
        if self._copies.generation in (before, newest):  # Otherwise a flush was faster.
            for reply in replies:
                source = reply["value"] if reply["generation"] == newest else None
                if source is not None and digest_of(source) == digest:
                    self._copies.put(digest, source)
                    return bytes(source)
        return None

    async def add(
        self, digest: str, source: bytes, context: CommandContext, *, is_loaded: bool
    ) -> None:
        """Keep a script, for all gateways. ``is_loaded``: it comes from ``SCRIPT LOAD``."""
        fields: NodeRequest = {"name": digest, "value": source}
        if is_loaded:
            fields["loaded"] = True
        replies = await self._nodes.ask("redis_script", fields, context)
        self._note_generation(replies)
        self._copies.put(digest, source, is_loaded=is_loaded)
        self._renewed.add(digest)

    async def flush(self, context: CommandContext) -> None:
        """Forget all scripts, at all gateways."""
        # The time makes it a later generation also if all nodes have restarted.
        generation = max(self._copies.generation + 1, unix_ms())
        replies = await self._flush_at_nodes(generation, context)
        if generation > SESSION_NUMBER_MAX and len(replies) < self._nodes.count:
            # A node may refuse such a high number. After a lower one, it counts on by itself.
            replies += await self._flush_at_nodes(unix_ms(), context)
        self._note_generation(replies)
        self._copies.clear()
        await asyncio.sleep(LEASE_SECONDS)

    async def _flush_at_nodes(self, generation: int, context: CommandContext) -> list[Result]:
        return await self._nodes.ask(
            "redis_script_flush", {"generation": generation}, context, of_all=True
        )

    async def _ask_for_generation(self) -> None:
        replies = await self._nodes.try_to_ask("redis_script", {"name": ""}, is_urgent=True)
        self._note_generation(replies or [])
        if time.monotonic() >= self._renewal_due:
            self._renewed = set()
            self._renewal_due = time.monotonic() + RENEWAL_SECONDS

    def _note_generation(self, replies: list[Result]) -> int:
        """Return the newest generation in the replies. If it is a new one, forget the copies."""
        newest: int = max((reply["generation"] for reply in replies), default=0)
        self._copies.advance(newest)
        return newest
