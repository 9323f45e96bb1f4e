"""Finds out whether a gateway reaches a majority, for clients that can switch to another one."""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from typing import Final

from ...errors import RequestError
from ...status import Status
from .backend import CHECKED_PREFIX, Backend
from .commands.error_replies import cause_of
from .replies import ReplyError

PAUSE_SECONDS: Final = 0.5


class Majority:
    """Reads from the cluster to see whether it answers within ``seconds``.

    From the first call of :meth:`watch` on it reads twice a second, and calls ``on_failure``
    whenever that fails. ``cluster`` is the name of the cluster; if it is empty, a node is asked.
    """

    def __init__(
        self, backend: Backend, seconds: float, cluster: str, on_failure: Callable[[], None]
    ) -> None:
        self.cluster = cluster
        self._backend = backend
        self._seconds = seconds
        self._on_failure = on_failure
        self._has_failed = False
        self._cause = ""
        self._answered = -math.inf
        self._reading: asyncio.Task[None] | None = None
        self._is_known: asyncio.Event | None = None

    @property
    def has_just_answered(self) -> bool:
        """Whether :meth:`require` has nothing to wait for."""
        return not self._has_failed and time.monotonic() - self._answered < PAUSE_SECONDS

    async def require(self) -> None:
        """Wait for a majority: through a failover, but only briefly if the last read has failed.

        Raises:
            ReplyError: None has answered.
        """
        if not self.has_just_answered:
            seconds = PAUSE_SECONDS if self._has_failed else None
            await asyncio.wait([self._start_read()], timeout=seconds)
        if self._has_failed:
            self._backend.outages += 1
            raise ReplyError(f"UNAVAILABLE {self._cause}")

    @property
    def is_reached(self) -> bool:
        """Whether the last read was answered."""
        return not self._has_failed

    async def watch(self) -> None:
        """Read regularly from now on, and wait for the end of the first read."""
        if self._is_known is None:
            self._is_known = asyncio.Event()
            self._backend.start(self._watch(self._is_known))
        await self._is_known.wait()

    async def _watch(self, is_known: asyncio.Event) -> None:
        while True:
            await self._start_read()
            if not self.cluster and not self._has_failed:
                with contextlib.suppress(RequestError):
                    status = await self._backend.client.status(timeout=self._seconds)
                    self.cluster = Status.of(status).cluster
            is_known.set()
            if self._has_failed:
                self._on_failure()
            await asyncio.sleep(PAUSE_SECONDS / 10 if self._has_failed else PAUSE_SECONDS)

    def _start_read(self) -> asyncio.Task[None]:
        if self._reading is None or self._reading.done():
            self._reading = self._backend.start(self._read())
        return self._reading

    async def _read(self) -> None:
        try:
            await self._backend.client.count(CHECKED_PREFIX, timeout=self._seconds)
        except RequestError as error:
            self._has_failed = True
            self._cause = f"{cause_of(error)} ({error})"
        else:
            self._has_failed = False
            self._answered = time.monotonic()
