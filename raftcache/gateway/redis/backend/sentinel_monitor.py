"""Checks the quorum regularly for the clients of Redis Sentinel, which can switch gateways."""

import asyncio
import contextlib
from collections.abc import Callable

from raftcache.errors import RequestError
from raftcache.status import Status

from .backend import Backend
from .quorum import FRESH_SECONDS, RETRY_SECONDS


class SentinelMonitor:
    """Probes the quorum regularly, and calls ``on_failure`` after each failed probe.

    Probing starts with the first call of :meth:`watch`. ``cluster`` is the name of the cluster. If
    the name is empty, it is fetched from a node.
    """

    def __init__(self, backend: Backend, cluster: str, on_failure: Callable[[], None]) -> None:
        self.cluster = cluster
        self._backend = backend
        self._on_failure = on_failure
        self._is_known: asyncio.Event | None = None

    async def watch(self) -> None:
        """Check regularly from now on, and wait for the end of the first check."""
        if self._is_known is None:
            self._is_known = asyncio.Event()
            self._backend.start(self._watch(self._is_known))
        await self._is_known.wait()

    async def _watch(self, is_known: asyncio.Event) -> None:
        backend = self._backend
        quorum = backend.quorum
        while True:
            await quorum.check()
            if not self.cluster and quorum.is_reached:
                with contextlib.suppress(RequestError):
                    status = await backend.client.status(timeout=backend.probe_seconds)
                    self.cluster = Status.of(status).cluster
            is_known.set()
            if not quorum.is_reached:
                self._on_failure()
            await asyncio.sleep(FRESH_SECONDS if quorum.is_reached else RETRY_SECONDS)
