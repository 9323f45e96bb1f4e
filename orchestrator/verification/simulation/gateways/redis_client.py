"""A Redis client of a simulated gateway. It stays with that gateway, and never retries."""

import asyncio
from contextlib import suppress
from typing import Final

from raftcache.gateway.redis.resp.replies import encode

from .client_socket import ClientSocket, ErrorReply, Exchange, Purpose, Words
from .event_loop import SimulatedLoop
from .gateway import SimulatedGateway

DEADLINE_US: Final = 4_000_000
"""The time that a gateway gives each request of a command."""
NEAR_DEADLINE_US: Final = DEADLINE_US - 300_000
RECONNECT_SECONDS: Final = 0.2
"""How long a client pauses after its connection was refused."""


class RedisClient:
    """One connection at a time to a database, with a timeout for each pipeline."""

    def __init__(
        self, loop: SimulatedLoop, gateway: SimulatedGateway, database: int, timeout_seconds: float
    ) -> None:
        self.gateway = gateway
        self._loop = loop
        self._database = database
        self.timeout_seconds = timeout_seconds
        self._socket: ClientSocket | None = None
        self._changed = asyncio.Event()

    async def send(self, purpose: Purpose, *commands: Words) -> Exchange:
        """Send a pipeline, and wait for its replies. Without them, the connection is closed."""
        if self._socket is None or not self._socket.is_open:
            self._socket = ClientSocket(
                self.gateway.process, lambda: self._loop.notify(self._changed.set)
            )
            if not (await self.send_on(self._socket, "other", ("SELECT", self._database))).reply:
                await asyncio.sleep(RECONNECT_SECONDS)
        return await self.send_on(self._socket, purpose, *commands)

    async def send_on(self, socket: ClientSocket, purpose: Purpose, *commands: Words) -> Exchange:
        """Like :meth:`send`, but send nothing if this connection has ended."""
        cluster = self.gateway.cluster
        exchange = Exchange(purpose, commands, socket, cluster.scheduler.now_us)
        if not socket.is_open:
            return exchange
        data = b"".join(encode([str(word).encode() for word in words], 2) for words in commands)
        socket.submit(exchange, data)
        if purpose not in {"pop", "move", "read"}:
            cluster.scheduler.after(NEAR_DEADLINE_US, lambda: self._near_deadline(exchange))
        with suppress(TimeoutError):
            async with asyncio.timeout(self.timeout_seconds):
                while socket.is_open and not exchange.is_received:
                    self._changed.clear()
                    await self._changed.wait()
        if not exchange.is_received:
            self.close()
        self._trace(exchange, commands)
        self._check_patience(exchange)
        return exchange

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._socket is not None and self._socket.is_open:
            self._socket.hang_up()

    def _near_deadline(self, exchange: Exchange) -> None:
        if exchange.socket.is_open and not exchange.replies:
            self.gateway.on_moment("command.near_deadline", self.gateway)

    def _trace(self, exchange: Exchange, commands: tuple[Words, ...]) -> None:
        record = self.gateway.cluster.record
        record.event(exchange.output)
        if record.verbose:
            asked = "; ".join(" ".join(str(word)[:20] for word in words) for words in commands)
            answer = repr(exchange.reply)[:100] if exchange.is_received else "no reply"
            record.message(f"{self.gateway.name} <- {asked} (sent at {exchange.sent_us}): {answer}")

    def _check_patience(self, exchange: Exchange) -> None:
        """Check that a command for jobs is not given up at its first deadline."""
        is_for_jobs = self._database or exchange.purpose != "other"
        if is_for_jobs and isinstance(reply := exchange.reply, ErrorReply) and reply.gives_up:
            has_waited = exchange.answered_us - exchange.sent_us > 2 * DEADLINE_US
            assert has_waited, f"a command in a job database waits through an outage: {reply}"
