"""Runs the HTTP port of a node in a thread, with an event loop of its own.

The thread takes processor time from the node, so it does little: it accepts few connections per
second, and each serves one request.
"""

import asyncio
import logging
import socket
import threading
from collections.abc import Callable
from typing import Final

from aiohttp.web import BaseRequest, StreamResponse

from raftcache.gateway.api.routes import Router
from raftcache.gateway.http.bodies import BodyReader
from raftcache.gateway.http.listener import listen, parse_listener
from raftcache.gateway.http.server import ConnectionLimits, HttpServer
from raftcache.gateway.request_handler import Handler

from .probe_routes import ROUTES, NodeStatus, Probes

LIMITS: Final = ConnectionLimits(connections=50, header_seconds=2.0, idle_seconds=2.0)
ACCEPT_SECONDS: Final = 0.01
"""The time between two connections."""
BACKLOG: Final = 50
STOP_SECONDS: Final = 1.0
"""How long current requests can take when the server is closed."""
_ADVICE: Final = "use /livez, /readyz or /metrics"

_log = logging.getLogger("raftcache.probes")


class ProbeServer:
    """Serves ``/livez``, ``/readyz`` and ``/metrics`` of one node.

    ``port`` is the port that it listens on.

    Args:
        address: ``HOST:PORT`` to listen on. Port 0: any free port.
        admin_endpoint: the admin socket of the node.
        is_alive: tells whether the loop of the node makes progress. It is called in another thread.

    Raises:
        ListenError: The address is malformed or in use.
    """

    def __init__(self, address: str, admin_endpoint: str, is_alive: Callable[[], bool]) -> None:
        self._listener = listen(*parse_listener(address))
        self.port: int = self._listener.getsockname()[1]
        self._admin_endpoint = admin_endpoint
        self._is_alive = is_alive
        self._loop = asyncio.new_event_loop()
        self._is_closing = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="probes", daemon=True)

    def start(self) -> None:
        """Begin to serve."""
        self._listener.listen(BACKLOG)
        self._listener.setblocking(False)
        self._thread.start()

    def close(self) -> None:
        """Finish the current requests, and stop. Calling this again has no effect."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._is_closing.set)
            self._thread.join()
        self._listener.close()
        self._loop.close()

    def _run(self) -> None:
        try:
            self._loop.run_until_complete(self._serve())
        except Exception:  # noqa: BLE001 - the node continues without this port
            _log.exception("the HTTP port of the node stops because of an internal error")

    async def _serve(self) -> None:
        node = NodeStatus(self._admin_endpoint)
        handler = Handler(
            None,
            Router(ROUTES, _ADVICE),
            lambda _role, _authorizations: None,
            BodyReader(0, 0),
            Probes(node, self._is_alive),
        )

        async def answer_once(request: BaseRequest) -> StreamResponse:
            response = await handler(request)
            response.force_close()
            return response

        server = HttpServer(answer_once, LIMITS)
        accepting = asyncio.create_task(_accept(self._listener, server))
        await self._is_closing.wait()
        accepting.cancel()
        server.pre_shutdown()
        await server.shutdown(STOP_SECONDS)
        await node.close()


async def _accept(listener: socket.socket, server: HttpServer) -> None:
    loop = asyncio.get_running_loop()
    while True:
        try:
            connection, _ = await loop.sock_accept(listener)
            await loop.connect_accepted_socket(server, connection)
        except OSError as error:
            _log.debug("a connection was not accepted: %s", error)
        await asyncio.sleep(ACCEPT_SECONDS)
