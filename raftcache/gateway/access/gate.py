"""Keeps other local users away from a gateway that needs no token.

The owner of a connection is looked up once. Then the connection gets either the usual protocol or
one that refuses, so that the requests of an admitted client pass no further check.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raftcache.common.system.local_users import LocalUsers, Refusal

STRANGERS_MAX: Final = 64
"""How many refused connections a port keeps open. They do not count towards ``limits.clients``.
They use the file descriptors that are reserved for TLS handshakes: TLS always comes with tokens."""
STRANGER_SECONDS: Final = 2.0
"""How long a refused client has to send its request, and to read the reason."""


@dataclass
class Gate(asyncio.Protocol):
    """The first protocol of a connection. It passes the connection on before anything is read.

    It has no state, so all connections of a port can share it.
    """

    users: LocalUsers
    serve: Callable[[], asyncio.BaseProtocol]
    refuse: Callable[[Refusal], asyncio.BaseProtocol]

    def __call__(self) -> asyncio.BaseProtocol:
        """Return the protocol for a new connection."""
        return self if self.users.is_checking else self.serve()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Choose the protocol by the owner of the connection."""
        refusal = self.users.refusal_of(transport.get_extra_info("socket"))
        protocol = self.serve() if refusal is None else self.refuse(refusal)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
