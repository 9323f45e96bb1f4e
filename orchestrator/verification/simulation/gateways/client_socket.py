"""A TCP connection from a Redis client to a gateway, with the asyncio transport at its end.

It records when each pipeline arrives, is read and is answered. The checks know nothing else about
the inside of a gateway.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO
from typing import Any, Literal, TypeAlias

from ....admin.data.redis_copy.resp import read_replies
from .gateway import GatewayProcess
from .tcp import Pipe

Purpose: TypeAlias = Literal["pop", "move", "read", "record", "lookup", "write", "enqueue", "other"]
"""What a pipeline does. A worker takes a job with a ``pop``, a ``move``, or a ``read`` of a
consumer group. Before it runs a popped job, it may send a ``record`` that stores the job, or a
``lookup`` that only reads. A ``write`` is any other write of a worker."""
Words: TypeAlias = tuple[str | int, ...]
NEVER = math.inf


class ErrorReply(str):
    """An error that a gateway has sent."""

    __slots__ = ()

    @property
    def gives_up(self) -> bool:
        """Whether the gateway has stopped waiting for the cluster."""
        return self.startswith(("UNAVAILABLE", "UNCERTAIN"))


@dataclass(slots=True, eq=False)
class Exchange:
    """A pipeline of commands and its replies. Times are in microseconds."""

    purpose: Purpose
    commands: tuple[Words, ...]
    socket: "ClientSocket"
    sent_us: int
    arrived_us: float = NEVER
    """When it reached the gateway's host."""
    read_us: float = NEVER
    """When the gateway began to read it."""
    last_read_us: float = NEVER
    """When the gateway had read all of it."""
    first_answered_us: float = NEVER
    answered_us: float = NEVER
    """When the gateway wrote the last reply."""
    output: bytes = b""
    replies: list[Any] = field(default_factory=list)
    """Empty until the gateway has written all replies."""
    has_left_host: bool = False
    """Whether the replies left the host before it could know of the connection's end."""
    is_received: bool = False

    def __str__(self) -> str:
        """Describe it in a line of the trace."""
        reply = repr(self.replies[-1])[:50] if self.replies else "no reply"
        return (
            f"{self.purpose} at {self.socket.process.gateway.name}: sent {self.sent_us}, read "
            f"{self.read_us}, answered {self.answered_us}, closed {self.socket.closed_us}, "
            f"outcome {self.outcome}: {reply}"
        )

    @property
    def reply(self) -> Any:
        """The last reply, if the client has received it; otherwise None."""
        return self.replies[-1] if self.is_received else None

    @property
    def outcome(self) -> Literal["ok", "failed", "unknown"]:
        """What the client knows about the effect of the last command."""
        return outcome_of(self.reply) if self.is_received else "unknown"


def outcome_of(reply: object) -> Literal["ok", "failed", "unknown"]:
    """Return what a reply says about the effect of its command."""
    if not isinstance(reply, ErrorReply):
        return "ok"
    return "unknown" if reply.startswith("UNCERTAIN") else "failed"


class ClientSocket(asyncio.Transport):
    """A connection. For the gateway, this is both the transport and its socket.

    ``on_change`` is called when the client has received its replies, or the end of the connection.
    """

    def __init__(self, process: GatewayProcess, on_change: Callable[[], None]) -> None:
        super().__init__({"socket": self})
        self.process = process
        self.exchanges: list[Exchange] = []
        self.is_open = True
        """Whether the client can still use the connection, as far as it knows."""
        self.is_broken = False
        """Whether all segments are lost."""
        self.is_stalled = False
        """Whether the gateway's output stays in its kernel."""
        self.unsent_bytes = 0
        self.max_size = 0
        """How much the gateway reads at once."""
        self.is_lost = False
        """Whether the gateway's kernel has noticed that the client's host is silent."""
        self.was_reset = False
        self.closed_us = NEVER
        """When the gateway's host learned that the client has closed or reset the connection."""
        self._on_change = on_change
        self._loop = process.loop
        self._scheduler = process.cluster.scheduler
        self._to_gateway, self._to_client = Pipe(process.cluster), Pipe(process.cluster)
        self._protocol: asyncio.Protocol | None = None
        self._input = b""
        self._is_reading = True
        self._is_closing = self._has_read_eof = False
        self._descriptor = len(self._loop.sockets)
        self._loop.sockets.append(self)
        self._send(self._to_gateway, self._connect)

    # The client's side

    def submit(self, exchange: Exchange, data: bytes) -> None:
        """Send a pipeline. The previous pipeline must have its replies."""
        self.exchanges.append(exchange)
        self._send(self._to_gateway, partial(self._arrive, exchange, data))

    def hang_up(self) -> None:
        """Close the client's end."""
        self.is_open = False
        self._send(self._to_gateway, partial(self.end_at_gateway, is_reset=self.is_stalled))

    def end_at_client(self) -> None:
        """Tell the client that the connection has ended."""
        if self.is_open:
            self.hang_up()
            self._on_change()

    def _receive(self, exchange: Exchange) -> None:
        if self.is_open:
            exchange.is_received = True
            self._on_change()
        else:
            self._send(self._to_gateway, self.end_at_gateway)

    def _send(self, pipe: Pipe, arrive: Callable[[], object]) -> None:
        pipe.send(lambda: self.is_broken or arrive())

    # The gateway's kernel

    def end_at_gateway(self, *, is_reset: bool = True) -> None:
        """Tell the gateway's host that the client has closed or reset the connection."""
        self.closed_us = min(self.closed_us, self._scheduler.now_us)
        self.was_reset |= is_reset
        self._loop.notify(self._read)

    def _connect(self) -> None:
        if self._loop.accept is None:
            self.close()
        else:
            self._loop.notify(self._accept)

    def _accept(self) -> None:
        if self._loop.accept is None:
            self.close()
            return
        self._protocol = self._loop.accept()
        self._protocol.connection_made(self)
        self._loop.notify(self._read)

    def _arrive(self, exchange: Exchange, data: bytes) -> None:
        exchange.arrived_us = self._scheduler.now_us
        self._input += data
        self._loop.notify(self._read)

    def _read(self) -> None:
        """Pass one event to the protocol, as asyncio does in one iteration."""
        if self._protocol is None or self._is_closing or not self._is_reading:
            return
        if self.was_reset:
            self._close(ConnectionResetError())
        elif self._input:
            data, self._input = self._input[: self.max_size], self._input[self.max_size :]
            exchange, now_us = self.exchanges[-1], self._scheduler.now_us
            exchange.read_us = min(exchange.read_us, now_us)
            exchange.last_read_us = NEVER if self._input else now_us
            self._protocol.data_received(data)
            if self._input or self.closed_us < NEVER:
                self._loop.notify(self._read)
        elif self.closed_us < NEVER and not self._has_read_eof:
            self._has_read_eof = True
            if not self._protocol.eof_received():
                self.close()

    def _close(self, error: Exception | None) -> None:
        if not self._is_closing:
            self._is_closing = True
            self.write_eof()
            if self._protocol is not None:
                self._loop.call_soon(self._protocol.connection_lost, error)

    # The transport and its socket

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send output. The client sees it once all replies of its pipeline are complete."""
        if self._is_closing or not data:
            return
        exchange = self.exchanges[-1]
        assert not exchange.replies, f"a command has one reply: {bytes(data)!r} follows"
        exchange.first_answered_us = min(exchange.first_answered_us, self._scheduler.now_us)
        exchange.output += data
        exchange.replies = _parse_all(exchange.output, len(exchange.commands))
        self.unsent_bytes += len(data) if self.is_stalled else 0
        if exchange.replies:
            exchange.answered_us = self._scheduler.now_us
            exchange.has_left_host = self.closed_us == NEVER and not self.is_stalled
            if not self.is_stalled:
                self._send(self._to_client, partial(self._receive, exchange))

    def write_eof(self) -> None:
        """Close the gateway's direction."""
        self._send(self._to_client, self.end_at_client)

    def close(self) -> None:
        """Close the gateway's end."""
        self._close(None)

    abort = close

    def is_closing(self) -> bool:
        """Return whether the gateway's end is closed."""
        return self._is_closing

    def pause_reading(self) -> None:
        """Leave input in the kernel."""
        self._is_reading = False

    def resume_reading(self) -> None:
        """Read input again."""
        self._is_reading = True
        self._loop.notify(self._read)

    def can_write_eof(self) -> bool:
        """Return True, as for TCP without TLS."""
        return True

    def get_write_buffer_size(self) -> int:
        """Return 0, because all output fits into the kernel."""
        return 0

    def fileno(self) -> int:
        """Return the socket's position in the sockets of its loop."""
        return self._descriptor

    def setsockopt(self, *_: object, **_options: object) -> None:
        """Ignore an option."""

    set_write_buffer_limits = setsockopt


def exchanges_read_by(process: GatewayProcess) -> list[Exchange]:
    """Return the pipelines that a process has begun to read."""
    sockets = [each for each in process.loop.sockets if isinstance(each, ClientSocket)]
    return [each for socket in sockets for each in socket.exchanges if each.read_us < NEVER]


def _parse_all(output: bytes, count: int) -> list[Any]:
    """Return so many replies in RESP2; no replies if some are missing."""
    try:
        return list(map(_as_text, read_replies(BytesIO(output), count, ErrorReply)))
    except ConnectionError:
        return []


def _as_text(reply: Any) -> Any:
    if isinstance(reply, list):
        return list(map(_as_text, reply))
    return reply.decode() if isinstance(reply, bytes) else reply
