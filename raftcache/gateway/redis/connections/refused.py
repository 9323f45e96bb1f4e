"""Tells a Redis client that its user has no access. Its input is neither parsed nor kept."""

import asyncio
from dataclasses import dataclass
from typing import Final, cast

from raftcache.common.system.local_users import LocalUsers, Refusal
from raftcache.gateway.access.gate import STRANGER_SECONDS, STRANGERS_MAX

REPLIES_MAX: Final = 16
"""This many commands get the reason. Clients ignore errors of their first commands."""


@dataclass(eq=False)
class RefusedConnection(asyncio.Protocol):
    """Answers commands with the reason. ``strangers`` are the open connections of this kind.

    It discards input until it ends, because closing a connection with unread data resets it.
    """

    users: LocalUsers
    strangers: set["RefusedConnection"]
    refusal: Refusal
    _replies: int = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for a command, unless too many refused connections are open."""
        self._transport = cast("asyncio.Transport", transport)
        self._timer = asyncio.get_running_loop().call_later(STRANGER_SECONDS, self.end)
        self.strangers.add(self)
        if len(self.strangers) > STRANGERS_MAX:
            self.end()

    def data_received(self, data: bytes) -> None:
        """Refuse commands. Only they are logged, because a health check may just connect."""
        if not self._replies:
            self.users.log(self.refusal, "Redis")
        self._refuse(1 + data.count(b"\r\n*"))

    def connection_lost(self, _error: Exception | None) -> None:
        """Make room for another refused connection."""
        self._timer.cancel()
        self.strangers.discard(self)

    def end(self) -> None:
        """Close the connection. An idle ``redis-cli`` shows the reason at its next command."""
        self._refuse(1)
        self._transport.abort()

    def _refuse(self, commands: int) -> None:
        for _ in range(min(commands, REPLIES_MAX - self._replies)):
            self._replies += 1
            # redis-py reports NOPERM at once, whereas it retries after NOAUTH. But only NOAUTH ends
            # its wait for the other replies to a pipeline, after which it would report no reason.
            code = "NOPERM" if self._replies < REPLIES_MAX else "NOAUTH"
            self._transport.write(f"-{code} {self.refusal.reason}\r\n".encode())
