"""A connection to a Redis gateway that never retries, and classifies errors as definite or not."""

import socket
from contextlib import suppress
from io import BufferedReader
from typing import Any, Final, TypeAlias

from raftcache.errors import OutcomeUnknown, OverQuota, RequestError, Unreachable

Words: TypeAlias = tuple[str | bytes | int, ...]
_DEFINITE: Final = {b"UNAVAILABLE": Unreachable, b"OOM": OverQuota}
"""The error codes that promise that nothing was applied. The checks verify that promise."""


class RedisConnection:
    """Sends commands in RESP2, and connects again after an error."""

    def __init__(self, address: str, timeout: float, database: int = 0, password: str = "") -> None:
        host, _, port = address.rpartition(":")
        self._address = (host, int(port))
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
            connection.sendall(b"".join(map(_encoded, commands)))
        except OSError as error:
            self.close()
            raise OutcomeUnknown(str(error)) from error

    def read(self) -> Any:
        """Return the next reply or message."""
        assert self._open is not None, "a command was sent"
        try:
            return self._parse(self._open[1])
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

    def _parse(self, file: BufferedReader) -> Any:
        line = _complete(file.readline())
        kind = line[:1]
        rest = line[1:]
        if kind == b"-":
            message = rest.decode(errors="replace")
            self.errors.add(message)
            raise _DEFINITE.get(rest.partition(b" ")[0], OutcomeUnknown)(message)
        if kind == b"+":
            return rest
        number = int(rest)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"$":
            return _complete(file.read(number + 2), number)
        return [self._parse(file) for _ in range(number)]


def _complete(data: bytes, size: int = 0) -> bytes:
    """Strip the trailing CRLF. Raise if it is missing or fewer than ``size`` bytes remain."""
    if len(data) < size + 2 or not data.endswith(b"\r\n"):
        raise OutcomeUnknown("the gateway has closed the connection")
    return data[:-2]


def _encoded(command: Words) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)
