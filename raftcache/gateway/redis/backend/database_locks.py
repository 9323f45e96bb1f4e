"""Knows the databases that large transactions have locked, so that writes wait at the gateway.

The nodes refuse a request that writes to a locked database. The gateway then polls the locks until
they have ended. Meanwhile it keeps the affected commands out of its requests, so the commands of
other databases go on. Waiting for a lock is not an outage, and does not count against a deadline.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Coroutine
from time import monotonic
from typing import Any, Final

from raftcache.client.raw import Operation
from raftcache.errors import DefiniteError, Overloaded, RequestError
from raftcache.gateway.redis.commands.databases import PREFIXES

from .reservations import Reservation, covering

POLL_SECONDS: Final = 0.025
PAUSE_SECONDS: Final = 3 * POLL_SECONDS
"""The pause between two locks of a database, in which the waiting writes of all gateways run."""
OWNER_PAUSE_SECONDS: Final = 2 * PAUSE_SECONDS
"""The owner of the last lock pauses longer, so that the transactions of gateways take turns."""
SERIES_SECONDS: Final = 1.0
"""A lock that begins within this time after a pause is also followed by a pause.

A polling gateway may have missed the first pause, and the nodes do not know that it still waits.
"""


class LockedError(Overloaded):
    """A request was refused because of a lock, and has certainly changed nothing."""


class MustWaitError(DefiniteError):
    """A write would have to wait, which its wait policy forbids. Nothing was changed."""


class DatabaseLocks(dict[int, Reservation]):
    """Maps each locked database to a reservation of all its keys, for which writes wait.

    ``ask`` fetches the numbers of the locked databases from the cluster.
    """

    def __init__(
        self,
        ask: Callable[[], Awaitable[list[int]]],
        start: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self._ask = ask
        self._start = start
        self._polling: asyncio.Task[None] | None = None
        self._has_polled = asyncio.Event()
        self._paused_until = [-math.inf] * len(PREFIXES)
        self._is_in_series = [False] * len(PREFIXES)

    def blocking(self, operations: list[Operation]) -> list[Reservation]:
        """Return the locks that operations have to wait for."""
        return covering(list(self.values()), operations)

    def has_key(self, key: bytes) -> bool:
        """Return whether a key is in a locked database."""
        return any(key.startswith(lock.prefixes) for lock in self.values())

    async def refresh(self) -> None:
        """Fetch the current database locks, after the nodes have refused a write."""
        if self._polling is None or self._polling.done():
            self._polling = self._start(self._poll())
        await self._has_polled.wait()

    async def await_turn(self, databases: Collection[int]) -> None:
        """Wait until this gateway may try to lock these databases."""
        for database in databases:
            if lock := self.get(database):
                await lock.wait(set(), lock.prefixes)
        for database in databases:
            await asyncio.sleep(max(0, self._paused_until[database] - monotonic()))
            since_pause = monotonic() - self._paused_until[database]
            self._is_in_series[database] = since_pause < SERIES_SECONDS

    def note_released(self, databases: Collection[int], *, has_waiters: bool) -> None:
        """Record that this gateway's large transaction has released its locks.

        If writes may be waiting, delay the next large transaction so that they can go first.
        """
        is_awaited = any(database in self or self._is_in_series[database] for database in databases)
        if has_waiters or is_awaited:
            self._note_unlocked(databases, OWNER_PAUSE_SECONDS)

    def _note_unlocked(self, databases: Collection[int], pause_seconds: float) -> None:
        """Resume the commands that wait for these databases."""
        for database in databases:
            self._paused_until[database] = monotonic() + pause_seconds
            if lock := self.pop(database, None):
                lock.replace({})

    async def _poll(self) -> None:
        while True:
            try:
                locked = await self._ask()
            except RequestError:  # The waiting commands now follow their rules for an outage.
                locked = []
            self._note_unlocked(self.keys() - locked, PAUSE_SECONDS)
            for database in locked:
                self.setdefault(database, Reservation({}, (PREFIXES[database],)))
            self._has_polled.set()
            self._has_polled = asyncio.Event()
            if not self:
                return
            await asyncio.sleep(POLL_SECONDS)
