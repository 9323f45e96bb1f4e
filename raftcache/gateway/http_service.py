"""Serves HTTP at one address. The gateway can replace it without affecting Redis clients."""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Sequence
from dataclasses import replace
from http import HTTPStatus
from weakref import WeakKeyDictionary

from aiohttp.web import BaseRequest, ServerRunner, SockSite, StreamResponse

from raftcache.common.system.local_users import LocalUsers, Refusal

from .access.gate import STRANGER_SECONDS, STRANGERS_MAX, Gate
from .access.roles import Role
from .access.tls import TlsListener
from .api.openapi import with_description
from .api.route_table import ROUTES
from .api.routes import Router
from .http.bodies import BodyReader
from .http.host_check import Access
from .http.listener import BACKLOG
from .http.responses import HttpError
from .http.server import ConnectionLimits, HttpServer
from .live.context import LiveContext
from .live.route_table import LIVE_ROUTES
from .request_handler import Handler
from .settings import Settings


class HttpService:
    """The HTTP server of a gateway, with its listener and its connections.

    Users without access get a second server with its own limits, which serves only the open routes.
    """

    def __init__(
        self, context: LiveContext, port: int, tls: ssl.SSLContext | None, users: LocalUsers
    ) -> None:
        settings = context.settings
        self._context = context
        self._port = port
        self._tls = tls
        routes = [*ROUTES, *LIVE_ROUTES]
        self._router = Router(with_description(routes, needs_tokens=bool(settings.tokens_file)))
        self._handler = self._handler_for(settings)
        self._server = HttpServer(self._handle, _limits_of(settings))
        self._server.accept = Gate(users, self._server.connect, self._connect_stranger)
        self._users = users
        limits = ConnectionLimits(STRANGERS_MAX, STRANGER_SECONDS, STRANGER_SECONDS)
        self._strangers = HttpServer(self._handle_stranger, limits)
        self._refusals: WeakKeyDictionary[asyncio.BaseProtocol, Refusal] = WeakKeyDictionary()
        self._stop_seconds = (settings.timeout_ms + settings.stop_ms) / 1_000
        self._runner = ServerRunner(self._server, shutdown_timeout=self._stop_seconds)
        self._accepting: SockSite | TlsListener | None = None

    def reconfigure(self, settings: Settings) -> None:
        """Use these settings for the next requests, also on open connections."""
        self._handler = self._handler_for(settings)
        self._server.limits = _limits_of(settings)

    async def accept(self, listener: socket.socket) -> None:
        """Begin to accept connections."""
        if self._runner.server is None:
            await self._runner.setup()
        if self._tls is None:
            self._accepting = SockSite(self._runner, listener, backlog=BACKLOG)
            await self._accepting.start()
        else:
            self._accepting = TlsListener(listener, self._server, self._tls)
            self._accepting.start(BACKLOG)

    async def stop_accepting(self) -> None:
        """Close the listener, and keep the connections."""
        accepting, self._accepting = self._accepting, None
        if isinstance(accepting, TlsListener):
            await accepting.close()
        elif accepting is not None:
            await accepting.stop()

    async def close(self) -> None:
        """Close the listener, finish the current requests, and close the connections."""
        await self.stop_accepting()
        self._strangers.pre_shutdown()
        await asyncio.gather(self._runner.cleanup(), self._strangers.shutdown(self._stop_seconds))

    def _handle(self, request: BaseRequest) -> Awaitable[StreamResponse]:
        return self._handler(request)

    def _connect_stranger(self, refusal: Refusal) -> asyncio.BaseProtocol:
        connection = self._strangers.connect()
        self._refusals[connection] = refusal
        return connection

    def _handle_stranger(self, request: BaseRequest) -> Awaitable[StreamResponse]:
        def admit(role: Role, _authorizations: Sequence[str]) -> None:
            if role is not Role.NONE:
                refusal = self._refusals[request.protocol]
                self._users.log(refusal, "HTTP")
                raise HttpError(HTTPStatus.FORBIDDEN, refusal.reason, close=True)

        return replace(self._handler, admit=admit)(request)

    def _handler_for(self, settings: Settings) -> Handler:
        scheme = "http" if self._tls is None else "https"
        return Handler(
            Access(
                settings.host,
                self._port,
                names=settings.names,
                scheme=scheme,
                local_names=settings.plaintext,
            ),
            self._router,
            self._context.guard.admit,
            BodyReader(settings.value_bytes, settings.body_timeout_ms / 1_000),
            self._context,
        )


def _limits_of(settings: Settings) -> ConnectionLimits:
    return ConnectionLimits(
        settings.http_connections, settings.header_timeout_ms / 1_000, settings.keepalive_ms / 1_000
    )
