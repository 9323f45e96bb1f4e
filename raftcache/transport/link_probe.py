"""Finds out why a peer can't be reached, and how far away it is.

The time limits of a connection to a peer are short, so that a lost host is noticed soon, and found
soon when it returns. They are too short for a distant peer, and libzmq does not say why an attempt
has failed. So after a failure, a plain TCP connection is tried beside the attempts of libzmq, with
more patience. The limits grow only if its round trip is long. They never grow for a host that is
away, or for a process that is paused or busy, because the kernels measure the round trip.
"""

import errno
import logging
import os
import select
import socket
from contextlib import suppress
from typing import Final

from raftcache.common.network.addresses import split_address
from raftcache.common.system.tcp_keepalive import reset_on_close
from raftcache.common.system.tcp_state import round_trip_ms

SHORT_ROUND_TRIP_MS: Final = 250
"""The shortest limits suit round trips below this time; twice the limits suit twice this time."""
ANSWER_MS: Final = 4_000
"""How long a probe waits for the other host."""
INTERVAL_MS: Final = 1_000
"""The minimum time between two probes, except for one that confirms a long round trip."""
QUIET_MS: Final = 2_000
"""The log does not mention shorter outages, such as that of a restart."""

_LISTENING, _CONNECTING = "127.0.0.1", "127.0.0.2"

_log = logging.getLogger("raftcache.node")


def source_for(host: str) -> str | None:
    """Return the address from which to connect to a peer on this host; None: any address.

    The kernel chooses the local port. If it chose the port of a peer that is down, at the peer's
    address, the socket would connect to itself, and the peer could not start.
    """
    if host != _LISTENING:
        return None
    with socket.socket() as probe:
        try:
            probe.bind((_CONNECTING, 0))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:  # that only means that no port is free right now
                return None  # on macOS the loopback interface has only one address
    return _CONNECTING


class LinkProbe:
    """What is known about the link to one endpoint. It outlasts the sockets. Nothing blocks."""

    def __init__(self, endpoint: str) -> None:
        self.scale = 1
        """By how much the time limits of a connection are multiplied."""
        self.is_wanted = False
        """Set this when a connection or an attempt has failed."""
        self.is_quiet = False
        """Set this if the peer is not expected to run."""
        self._endpoint = endpoint
        self._socket: socket.socket | None = None
        self._began_ms = -INTERVAL_MS
        self._is_confirming = False
        self._connected_ms: int | None = None
        """When the peer was last connected, or else the time of the first attempt."""
        self._now_ms = 0
        self._logged: set[str] = set()
        """The reasons that the log has for the present outage."""

    def on_tick(self, now_ms: int, address: str, *, is_connected: bool) -> None:
        """Begin or finish a probe of this address, if that is due."""
        self._now_ms = now_ms
        if is_connected or self._connected_ms is None:
            self._connected_ms = now_ms
        if is_connected and self._logged:
            self._logged.clear()
            _log.info("connected to %s", self._endpoint)
        try:
            if self._socket is not None:
                self._finish(self._socket, address)
            elif self.is_wanted and now_ms >= self._began_ms + INTERVAL_MS:
                self._begin(address)
        except OSError as error:
            self.close()
            if not isinstance(error, ConnectionError):  # A host that refuses is still as far away.
                self.scale = 1
            if not isinstance(error, ConnectionResetError):  # That ends a handshake, too.
                self.report(f"{error.strerror}; check that the node runs, and the network")

    def report(self, reason: str) -> None:
        """Log why there is no connection: each reason once, until there is one again."""
        since_ms = self._now_ms if self._connected_ms is None else self._connected_ms
        if self._now_ms >= since_ms + QUIET_MS and not (self.is_quiet or reason in self._logged):
            self._logged.add(reason)
            _log.warning("can't connect to %s: %s", self._endpoint, reason)

    def close(self) -> None:
        """End the present probe, if there is one."""
        if self._socket is not None:
            reset_on_close(self._socket)  # leaves no port in use
            self._socket.close()
        self._socket, self._is_confirming = None, False

    def _begin(self, address: str) -> None:
        self._began_ms, self.is_wanted = self._now_ms, False
        host, port = split_address(address)
        self._socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        self._socket.setblocking(False)
        if source := source_for(host):
            self._socket.bind((source, 0))
        with suppress(BlockingIOError):
            self._socket.connect((host, port))

    def _finish(self, probe: socket.socket, address: str) -> None:
        """Use the result of the probe, if it has one.

        A long round trip is measured again: the first packet may have waited for the host's return.

        Raises:
            OSError: The probe has failed.
        """
        poll = select.poll()
        poll.register(probe, select.POLLOUT)
        if not poll.poll(0):
            if self._now_ms >= self._began_ms + ANSWER_MS:
                raise TimeoutError(errno.ETIMEDOUT, "No answer from its host")
            return
        if code := probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        scale = 1 + round_trip_ms(probe) // SHORT_ROUND_TRIP_MS
        must_confirm = scale > self.scale and not self._is_confirming
        self.close()
        if must_confirm:
            self._begin(address)
            self._is_confirming = True
        elif not 1 < scale < self.scale:  # Small changes are not worth a new socket.
            self.scale = scale
