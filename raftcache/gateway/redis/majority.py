"""Finds out whether a gateway reaches a majority, for clients that can switch to another one."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from ...errors import RequestError
from .backend import Backend

PAUSE_SECONDS: Final = 0.5
_PREFIX: Final = b"\0ready"


class Majority:
    """Reads from the cluster twice a second, from the first call of :meth:`is_reached` on.

    ``on_failure`` is called whenever a read gets no answer within ``seconds``. ``cluster`` is the
    name of the cluster; if it is empty, a node is asked for it.
    """

    def __init__(
        self, backend: Backend, seconds: float, cluster: str, on_failure: Callable[[], None]
    ) -> None:
        self.cluster = cluster
        self._backend = backend
        self._seconds = seconds
        self._on_failure = on_failure
        self._is_reached = False
        self._is_known: asyncio.Event | None = None

    async def is_reached(self) -> bool:
        """Return whether the last read was answered."""
        if self._is_known is None:
            self._is_known = asyncio.Event()
            self._backend.start(self._watch(self._is_known))
        await self._is_known.wait()
        return self._is_reached

    async def _watch(self, is_known: asyncio.Event) -> None:
        while True:
            self._is_reached = await self._read()
            is_known.set()
            if self._is_reached:
                await asyncio.sleep(PAUSE_SECONDS)
            else:
                self._on_failure()
                await asyncio.sleep(PAUSE_SECONDS / 10)

    async def _read(self) -> bool:
        client = self._backend.client
        try:
            await client.count(_PREFIX, timeout=self._seconds)  # A `get` would count as a miss.
        except RequestError:
            return False
        if not self.cluster:
            with contextlib.suppress(RequestError):
                self.cluster = (await client.status(timeout=self._seconds))["cluster"]
        return True
