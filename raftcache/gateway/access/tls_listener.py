"""Accepts TLS connections.

asyncio's own server has no limit for unfinished handshakes, so that connections that stay silent
could use up all file descriptors.
"""

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Callable
from typing import Final

HANDSHAKES_MAX: Final = 64
"""The maximum number of unfinished handshakes. A further one ends the oldest."""
HANDSHAKE_SECONDS: Final = 10.0
RETRY_SECONDS: Final = 0.1

_log = logging.getLogger("raftcache.gateway")


class TlsListener:
    """Passes connections to a server when their handshakes are complete."""

    def __init__(
        self,
        listener: socket.socket,
        server: Callable[[], asyncio.BaseProtocol],
        context: ssl.SSLContext,
    ) -> None:
        self._listener = listener
        self._server = server
        self._context = context
        self._handshakes: dict[asyncio.Task[None], None] = {}
        """In the order in which they have begun."""

    def start(self, backlog: int) -> None:
        """Begin to accept connections."""
        self._listener.listen(backlog)
        self._listener.setblocking(False)
        self._accepting = asyncio.create_task(self._accept())

    async def close(self) -> None:
        """Accept no more connections, and end the unfinished handshakes."""
        tasks = [self._accepting, *self._handshakes]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._listener.close()

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, _ = await loop.sock_accept(self._listener)
            except OSError as error:
                _log.warning("a connection was not accepted: %s", error)
                await asyncio.sleep(RETRY_SECONDS)
                continue
            if len(self._handshakes) >= HANDSHAKES_MAX:
                oldest = next(iter(self._handshakes))
                del self._handshakes[oldest]
                oldest.cancel()
            task = asyncio.create_task(self._shake_hands(connection))
            self._handshakes[task] = None
            task.add_done_callback(lambda done: self._handshakes.pop(done, None))
            await asyncio.sleep(0)  # Accepting does not wait while there are connections.

    async def _shake_hands(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):  # The client is gone, or does not speak TLS.
            await asyncio.get_running_loop().connect_accepted_socket(
                self._server,
                connection,
                ssl=self._context,
                ssl_handshake_timeout=HANDSHAKE_SECONDS,
            )
