"""Accepts TLS connections, with a certificate that can be replaced while the gateway runs.

asyncio's own server has no limit for unfinished handshakes, so that connections that stay silent
could use up all file descriptors.
"""

import asyncio
import contextlib
import logging
import os
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Self

from raftcache.gateway.settings import SettingsError, Tls

from .tls_protocol import READ_BYTES, TlsProtocol

_log = logging.getLogger("raftcache.gateway")

HANDSHAKES_MAX: Final = 64
"""The maximum number of unfinished handshakes. A further one ends the oldest."""
HANDSHAKE_SECONDS: Final = 10.0
STALL_SECONDS: Final = 2.0
"""If no handshake finishes for this long, the connections in the queue no longer wait for one."""
RETRY_SECONDS: Final = 0.1


class Certificate:
    """A certificate with its key. ``context`` is for all connections.

    Raises:
        SettingsError: A file cannot be read, or the key belongs to another certificate.
    """

    def __init__(self, files: Tls) -> None:
        self._files = files
        self._version = self._read_version()
        self.context = self._current = self._load()
        self.context.sni_callback = self._choose

    def replace_with(self, other: Self) -> None:
        """Use the files of another certificate for new connections."""
        self._files = other._files
        self._version = other._version
        self._current = other._current

    def _choose(
        self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _: ssl.SSLContext
    ) -> None:
        """Use the present certificate for a new connection, also if the client sends no name."""
        version = self._read_version()
        if version != self._version:
            self._version = version
            try:
                self._current = self._load()
                _log.info("the certificate was read again")
            except SettingsError as error:
                _log.warning("the former certificate stays in use: %s", error)
        connection.context = self._current

    def _load(self) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        certificate, key = self._files.certificate, self._files.key
        for path in (certificate, key):
            if not os.access(path, os.R_OK):
                raise SettingsError(f"{path}: cannot be read")
        try:
            context.load_cert_chain(certificate, key, password=_refuse_password)
        except (OSError, ValueError) as error:
            raise SettingsError(
                f"{certificate} and {key} are not a certificate and its key in PEM format, without"
                f" a password: {error}"
            ) from None
        return context

    def _read_version(self) -> tuple[tuple[int, int], ...]:
        """Return what differs when one of the files has changed."""
        found = []
        for path in (self._files.certificate, self._files.key):
            try:
                stat = os.stat(path)  # noqa: PTH116 - at every connection
                found.append((stat.st_ino, stat.st_mtime_ns))
            except OSError:
                found.append((0, 0))
        return tuple(found)


def _refuse_password() -> str:
    """Without this, OpenSSL would ask for a password on the terminal."""
    raise ValueError("the key is encrypted")


@dataclass
class TlsListener:
    """Passes connections to a server when their handshakes are complete."""

    _listener: socket.socket
    _server: Callable[[], asyncio.BaseProtocol]
    _context: ssl.SSLContext
    _handshakes: dict[asyncio.Task[None], None] = field(default_factory=dict)
    """In the order in which they have begun."""
    _read_buffer: memoryview = field(default_factory=lambda: memoryview(bytearray(READ_BYTES)))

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
        # The connections that have queued up during a restart must not displace each other.
        queue_deadline = loop.time() + HANDSHAKE_SECONDS
        while True:
            if loop.time() < queue_deadline and not await self._await_room():
                queue_deadline = 0.0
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

    async def _await_room(self) -> bool:
        """Wait until another handshake is within the limit; return False if all have stalled."""
        if len(self._handshakes) >= HANDSHAKES_MAX:
            await asyncio.wait(
                list(self._handshakes), timeout=STALL_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
        return len(self._handshakes) < HANDSHAKES_MAX

    async def _shake_hands(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        handshake = loop.create_future()
        protocol = TlsProtocol(
            self._read_buffer,
            loop,
            self._server(),
            self._context,
            handshake,
            server_side=True,
            ssl_handshake_timeout=HANDSHAKE_SECONDS,
        )
        secured = protocol._app_transport  # noqa: SLF001
        with contextlib.suppress(OSError):  # The client is gone, or does not speak TLS.
            try:
                await loop.connect_accepted_socket(lambda: protocol, connection)
                await handshake
            except BaseException:
                handshake.cancel()
                secured.close()
                raise
