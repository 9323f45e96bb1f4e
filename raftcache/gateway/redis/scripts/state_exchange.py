"""Keeps loaded scripts and cursors while nodes and gateways restart or are replaced in turn.

The gateway fetches the new entries of each node, so it soon knows every entry. It sends all entries
to any node that has newly started. Nothing is lost as long as one gateway runs. The same replies
identify the job databases.
"""

import asyncio
import contextlib
from dataclasses import dataclass, field
from typing import Final

from raftcache.client.raw import NodeRequest, Result
from raftcache.common.formats.redis_state import pages_of
from raftcache.errors import Forbidden, RequestError, TooLarge
from raftcache.gateway.redis.backend.nodes import Nodes

from .sandbox import digest_of

PAUSE_SECONDS: Final = 1.0
FINISH_SECONDS: Final = 1.0
_RESTORE_BYTES: Final = 3_500
"""This fits into the lowest ``limits.request``."""


@dataclass(slots=True)
class _Progress:
    """How far the exchange with one endpoint has come."""

    listed: NodeRequest = field(default_factory=NodeRequest)
    """Where ``redis_list`` continues."""
    restored: tuple[str, int] = ("", 0)
    """The node's instance and the script generation when the node last received all entries."""
    task: asyncio.Task[None] | None = None


class StateExchange:
    """Exchanges the entries of ``nodes.state`` with each node. A slow node delays no other node."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._progress: dict[str, _Progress] = {}

    async def run(self) -> None:
        """Exchange the entries now, and then periodically."""
        while True:
            self._start()
            await asyncio.sleep(PAUSE_SECONDS)

    async def finish(self) -> None:
        """Exchange the entries before the gateway stops, in case a node has just restarted."""
        if self._nodes.state.entries():
            for _ in range(2):  # An exchange that is under way may have begun too early.
                await asyncio.wait(self._start(), timeout=FINISH_SECONDS / 2)

    def _start(self) -> list[asyncio.Task[None]]:
        """Start an exchange with each node unless it is already running, and return all tasks."""
        known = self._progress
        self._progress = {name: known.get(name, _Progress()) for name in self._nodes.endpoints}
        tasks = []
        for endpoint, progress in self._progress.items():
            if progress.task is None or progress.task.done():
                progress.task = self._nodes.backend.start(self._exchange(endpoint, progress))
            tasks.append(progress.task)
        return tasks

    async def _exchange(self, endpoint: str, progress: _Progress) -> None:
        with contextlib.suppress(RequestError):
            reply = await self._fetch(endpoint, progress)
            wanted = reply["instance"], self._nodes.state.scripts.generation
            is_new = progress.restored[0] != reply["instance"]
            has_missed_flush = reply["generation"] < self._nodes.state.scripts.generation
            if is_new or (has_missed_flush and progress.restored != wanted):
                await self._restore(endpoint)
                progress.restored = wanted

    async def _fetch(self, endpoint: str, progress: _Progress) -> Result:
        """Learn the new entries of a node, and return its last reply."""
        while True:
            reply = await self._ask(endpoint, "redis_list", progress.listed)
            self._nodes.job_databases.learn(endpoint, reply.get("never_evict", ()))
            entries = [  # Any reader can store a text under a wrong digest.
                (kind, name, value)
                for kind, name, value in reply["entries"]
                if kind != "script" or digest_of(value) == name
            ]
            self._nodes.state.learn(entries, reply["generation"])
            progress.listed = {"instance": reply["instance"], "after": reply["after"]}
            if not reply["more"]:
                return reply

    async def _restore(self, endpoint: str) -> None:
        """Give a node the generation of the scripts, and all entries."""
        generation = self._nodes.state.scripts.generation
        entries = self._nodes.state.entries()
        if generation:
            with contextlib.suppress(Forbidden):  # That is left to gateways that may flush.
                fields: NodeRequest = {"generation": generation, "catch_up": True}
                await self._ask(endpoint, "redis_script_flush", fields)
        for page in pages_of(entries, _RESTORE_BYTES):
            with contextlib.suppress(TooLarge):  # No node has ever had this script.
                restored: NodeRequest = {"entries": page, "generation": generation}
                await self._ask(endpoint, "redis_restore", restored)

    async def _ask(self, endpoint: str, op: str, fields: NodeRequest) -> Result:
        reply = await self._nodes.ask_one(endpoint, op, fields)
        if isinstance(reply, RequestError):
            raise reply
        return reply
