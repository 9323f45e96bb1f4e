"""Connects a socket of a client as soon as the address of its endpoint is known."""

import socket
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final

import zmq

from raftcache.client.forks import RenewedAfterFork
from raftcache.client.requests.clock import now_ms, now_s
from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.common.network.address_family import Resolver, needs_ipv6

from .threads import original, start

LOOKUP_MS: Final = 100
"""How long a connection waits for a lookup before it uses the last known address of the host."""


class _SharedResolver(Resolver, RenewedAfterFork):
    """The resolver of all clients of a process. It uses real threads, also under gevent."""

    def __init__(self) -> None:
        Resolver.__init__(self)
        RenewedAfterFork.__init__(self)

    def resolve(self, endpoint: str) -> str | None:
        self._notice_fork()
        return super().resolve(endpoint)

    def _after_fork(self) -> None:
        self._pending.clear()
        self._looked_up.clear()

    def _start(self, function: Callable[[], None], name: str) -> None:
        try:
            start(function, name, once=True)
        except RuntimeError as error:  # Python 3.12.0 to 3.12.2 start no thread at exit.
            raise_if_interruption(error)
            if not sys.is_finalizing():  # then the last known address is used
                function()

    def _now_s(self) -> float:
        return now_s()

    def _getaddrinfo(self, host: str) -> Sequence[Any]:
        return list(original("socket", "getaddrinfo")(host, None, type=socket.SOCK_STREAM))


_resolver = _SharedResolver()


class Connector:
    """Looks up the host of ``endpoint`` in another thread. :meth:`advance` connects the socket."""

    def __init__(self, zmq_socket: "zmq.Socket[bytes]", endpoint: str) -> None:
        self.address: str | None = None
        """The endpoint to which the socket was connected."""
        self.is_not_found = False
        """Whether the lookup has ended without a usable address."""
        self._socket = zmq_socket
        self._endpoint = endpoint
        self._began_ms = now_ms()
        _resolver.resolve(endpoint)
        self.advance()

    def advance(self) -> float | None:
        """Connect if possible. During the lookup, return the milliseconds until the next call."""
        if self.address is not None or self.is_not_found:
            return None
        is_pending = _resolver.is_pending(self._endpoint)
        address = _resolver.last_known(self._endpoint)
        waited_ms = now_ms() - self._began_ms
        if is_pending and (address is None or waited_ms < LOOKUP_MS):
            return min(1 + waited_ms / 4, LOOKUP_MS)
        if address is not None:
            self._connect(address)
        self.is_not_found = self.address is None
        return None

    def _connect(self, address: str) -> None:
        try:
            self._socket.setsockopt(zmq.IPV6, needs_ipv6(address))
            self._socket.connect(address)
        except zmq.ZMQError:
            if address == self._endpoint:  # after a lookup, no caller expects this error
                raise
        else:
            self.address = address

    def is_outdated(self) -> bool:
        """Return whether the host has another address by now. Ask while there is no connection."""
        has_ended = self.address is not None or self.is_not_found
        return has_ended and _resolver.resolve(self._endpoint) != self.address
