"""Asks all nodes for what each has for itself: its status, and its scripts and cursors."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from ...client import AsyncClient
from ...client.raw import Fields, ask_node
from ...errors import Forbidden, RequestError
from ..settings import NodeAddress, Settings
from .backend import PARTIAL_REFUSALS, Backend
from .replies import ReplyError

GRACE_SECONDS: Final = 0.4
"""After one node has answered, others are awaited only until they have been silent that long."""


class Nodes:
    """Sends a request to every node. Those that fail do no harm.

    It has its own client, because a node that is cut off would mislead that of the commands about
    the leader. It also asks the seeds, which may be the only addresses that the gateway reaches.
    """

    def __init__(self, backend: Backend, settings: Settings) -> None:
        self.backend = backend
        self._seeds = settings.seeds
        self.use(settings.nodes)
        self._client = AsyncClient(self._endpoints, exactly_once=False, key=settings.key)
        self._silent_since: dict[str, float] = {}

    def use(self, nodes: Sequence[NodeAddress]) -> None:
        """Ask these nodes from now on."""
        self.count = len(nodes)
        self._endpoints = [*dict.fromkeys([*(node.client for node in nodes), *self._seeds])]

    async def close(self) -> None:
        """Close the connections."""
        await self._client.close()

    async def ask(self, op: str, fields: Fields, *, of_all: bool = False) -> list[Fields]:
        """Return the replies of a majority, or ``of_all`` nodes; fewer if some do not answer.

        Raises:
            ReplyError: No node has answered, or the role of the gateway is too low.
        """
        replies = await self.try_to_ask(op, fields, of_all=of_all)
        if replies is None:
            self.backend.outages += 1
            raise ReplyError("UNAVAILABLE no node answered in time: try again later")
        return replies

    async def try_to_ask(
        self, op: str, fields: Fields, *, of_all: bool = False, is_urgent: bool = False
    ) -> list[Fields] | None:
        """Like :meth:`ask`; None if no node answers in time, which ``is_urgent`` makes short."""
        seconds = GRACE_SECONDS if is_urgent else self.backend.seconds
        now = time.monotonic()
        replies = dict[str, Fields]()
        waiting = {
            self.backend.start(self._ask_one(endpoint, op, fields)): (
                self._silent_since.setdefault(endpoint, now) + GRACE_SECONDS
            )
            for endpoint in self._endpoints
        }
        has_answer = False
        while waiting and (of_all or len(replies) <= self.count // 2):
            left = (max(waiting.values()) if has_answer else now + seconds) - time.monotonic()
            done, _ = await asyncio.wait(waiting, timeout=left, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                break
            for task in done:
                del waiting[task]
                if isinstance(reply := task.result(), dict):
                    replies[reply["node"]] = reply
                elif isinstance(reply, Forbidden):
                    raise ReplyError(f"ERR the credential of the gateway is refused ({reply})")
                has_answer |= isinstance(reply, (dict, *PARTIAL_REFUSALS))
        return [*replies.values()] if has_answer else None

    async def _ask_one(self, endpoint: str, op: str, fields: Fields) -> Fields | RequestError:
        reply: Fields | RequestError
        try:
            reply = await ask_node(self._client, endpoint, op, fields, self.backend.seconds)
        except (Forbidden, *PARTIAL_REFUSALS) as refusal:
            # Compatibility with 0.1.0: its nodes refuse to share cursors and scripts.
            reply = refusal
        except RequestError as error:
            return error
        self._silent_since.pop(endpoint, None)
        return reply


class SharedRefresh:
    """Lets all who wait for fresh information share one call of ``refresh``."""

    def __init__(self, refresh: Callable[[], Awaitable[object]]) -> None:
        self._refresh = refresh
        self._turn = asyncio.Lock()
        self._started = -math.inf

    async def wait(self, age_seconds: float = 0) -> None:
        """Return when a call that began at most this long ago has ended. Callers stay in order."""
        oldest = time.monotonic() - age_seconds
        async with self._turn:
            if self._started <= oldest:
                started = time.monotonic()
                await self._refresh()
                self._started = started
