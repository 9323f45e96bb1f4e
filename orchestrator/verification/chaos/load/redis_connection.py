"""A connection to a Redis gateway that never retries, and classifies errors as definite or not."""

import socket
from contextlib import suppress
from io import BufferedReader
from typing import Any, Final, NoReturn, TypeAlias

from raftcache.common.network.addresses import split_address
from raftcache.errors import OutcomeUnknown, OverQuota, RequestError, Unreachable

from ....admin.data.redis_copy.resp import encode_commands, read_replies

Words: TypeAlias = tuple[str | bytes | int, ...]
_DEFINITE: Final = {"UNAVAILABLE": Unreachable, "OOM": OverQuota}
"""The error codes that promise that nothing was applied. The checks verify that promise."""


class RedisConnection:
    """Sends commands in RESP2, and connects again after an error."""

    def __init__(self, address: str, timeout: float, database: int = 0, password: str = "") -> None:
        self._address = split_address(address)
        self._timeout = timeout
        self._database = database
        self._password = password
        self._open: tuple[socket.socket, BufferedReader] | None = None
        self.errors: set[str] = set()
        """The error replies so far."""

    def send(self, *commands: Words) -> Any:
        """Send commands as a pipeline, and return the reply to the last command."""
        self.write(*commands)
        return [self.read() for _ in commands][-1]

    def write(self, *commands: Words) -> None:
        """Send commands without waiting for their replies."""
        connection, _ = self._open or self._connect()
        try:
            connection.sendall(encode_commands(commands))
        except OSError as error:
            self.close()
            raise OutcomeUnknown(str(error)) from error

    def read(self) -> Any:
        """Return the next reply or message."""
        assert self._open is not None, "a command was sent"
        try:
            return read_replies(self._open[1], 1, self._raise_error)[0]
        except OSError as error:
            self.close()
            raise OutcomeUnknown(str(error)) from error
        except RequestError:
            self.close()
            raise

    def stop_sending(self) -> None:
        """Half-close the connection. Replies that the gateway has written can still be read."""
        if self._open is not None:
            with suppress(OSError):
                self._open[0].shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Close the connection."""
        parts, self._open = self._open, None
        for part in parts or ():
            part.close()

    def _connect(self) -> tuple[socket.socket, BufferedReader]:
        try:
            connection = socket.create_connection(self._address, self._timeout)
            self._open = opened = (connection, connection.makefile("rb"))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._password:
                self.send(("AUTH", self._password))
            if self._database:
                self.send(("SELECT", self._database))
        except (OSError, RequestError) as error:
            self.close()
            raise Unreachable(str(error)) from error
        return opened

    def _raise_error(self, message: str) -> NoReturn:
        self.errors.add(message)
        raise _DEFINITE.get(message.partition(" ")[0], OutcomeUnknown)(message)
