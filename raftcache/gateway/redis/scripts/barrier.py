"""Write barriers: the leader delays other writes while scripts run again after a conflict.

The native protocol calls a write barrier ``hold`` (``node/requests/write_barriers.py``).
"""

import contextlib
import secrets
from collections.abc import Collection
from typing import Final

from raftcache.client.raw import Operation, Result
from raftcache.errors import RequestError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.commands.effects import databases_named
from raftcache.limits import HOLD_MS_MAX, SESSION_NUMBER_MAX

MARGIN_SECONDS: Final = 0.1
SLOWDOWN: Final = 3
"""A barrier lasts long enough for a run this many times slower than the last. A commit ends it."""


class WriteBarrier:
    """A write barrier that the gateway requests from the leader.

    ``number`` identifies the barrier. It is None until the leader grants the barrier, and again
    after the barrier has ended.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.number: int | None = None

    async def acquire(self, keys: Collection[bytes], seconds: float) -> None:
        """Request a write barrier on the databases of ``keys``, and wait for the leader's reply.

        ``seconds`` is the duration of the previous run, which determines how long the barrier may
        last. If the barrier is refused, for example because the gateway has only the role ``read``,
        the next run may conflict again.
        """
        databases = sorted(databases_named(keys))
        hold_ms = min(HOLD_MS_MAX, round(1_000 * (MARGIN_SECONDS + SLOWDOWN * seconds)))
        number = secrets.randbelow(SESSION_NUMBER_MAX)
        if await self._ask({"hold": number, "hold_ms": hold_ms, "databases": databases}):
            self.number = number

    def release(self) -> None:
        """End the barrier, unless a commit has done so."""
        if self.number is not None:
            self._backend.start(self._ask({"hold": self.number, "hold_ms": 0}))
            self.number = None

    async def _ask(self, fields: Operation) -> Result | None:
        with contextlib.suppress(RequestError):
            return await self._backend.request(
                {"op": "redis_hold", **fields}, self._backend.new_context()
            )
        return None
