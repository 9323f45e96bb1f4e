"""Detects within milliseconds that a peer's process has ended, without false positives.

When the connection to a peer ends, this connects to the peer's port. Only a refusal by the same
host shows that no process listens there. A timeout, a reset, a lack of local ports or a successful
connection prove nothing. Nothing here blocks; open connections are polled.
"""

import errno
import socket as sockets
from contextlib import suppress
from typing import Final

import zmq

from raftcache.common.network.addresses import split_address

from .peer_connection import PeerConnection
from .poller import Poller, Source

PROBES: Final = 10
"""How many ticks in a row a port is probed after a connection has ended. A killed process may close
its connections before or after its ports, and its last messages may arrive late and look like a
sign of life."""
_LOOPBACK: Final = "tcp://127."


class DisconnectWatch:
    """Monitors the connections to peers on this host.

    Args:
        poller: The poller of the event loop, which must wake up for these connections.
    """

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        self._connections: dict[str, PeerConnection] = {}
        self._probes_left: dict[str, int] = {}
        self._probes: dict[str, sockets.socket] = {}
        self.sources: set[Source] = set()
        """If the poller reports one of these, call :meth:`take_gone`."""

    def add(self, peer: str, connection: PeerConnection) -> None:
        """Monitor the connection to a peer. Peers on other hosts are ignored.

        A refusal from another host may come from any device in between.
        """
        if not connection.endpoint.startswith(_LOOPBACK):
            return
        self._connections[peer] = connection
        self.sources.add(connection.monitor)
        self._poller.register(connection.monitor)

    def remove(self, peer: str) -> None:
        """Stop monitoring a peer. Call this before its connection is closed."""
        if peer in self._connections:
            connection = self._connections.pop(peer)
            self._probes_left.pop(peer, None)
            self._end_probe(peer)
            self.sources.remove(connection.monitor)
            self._poller.unregister(connection.monitor)

    @property
    def is_probing(self) -> bool:
        """Whether :meth:`probe_again` has work at the next tick."""
        return bool(self._probes_left)

    def take_gone(self) -> list[str]:
        """Return the peers whose ports have refused a connection since the last call.

        Call this after receiving, because messages that have arrived were sent earlier.
        """
        gone = [peer for peer in list(self._probes) if self._is_refused_now(peer)]
        for peer, connection in self._connections.items():
            if connection.take_end():
                self._probes_left[peer] = PROBES
                if self._probe(peer):
                    gone.append(peer)
        return gone

    def probe_again(self) -> list[str]:
        """Probe the ports of recently ended connections again. Call this at each tick.

        Returns:
            The peers whose processes have ended, as in :meth:`take_gone`.
        """
        return [peer for peer in list(self._probes_left) if self._probe(peer)]

    def _probe(self, peer: str) -> bool:
        """Start to connect to the peer's port; return whether it was refused at once."""
        self._probes_left[peer] -= 1
        if not self._probes_left[peer]:
            del self._probes_left[peer]
        if peer in self._probes:
            return self._is_refused_now(peer)  # The previous probe is still open.
        try:
            probe = sockets.socket(sockets.AF_INET, sockets.SOCK_STREAM)
        except OSError:
            return False  # No file descriptor is left, which proves nothing.
        probe.setblocking(False)
        code = probe.connect_ex(split_address(self._connections[peer].endpoint))
        if code == errno.EINPROGRESS:
            self._probes[peer] = probe
            self.sources.add(probe.fileno())
            self._poller.register(probe.fileno(), zmq.POLLOUT)
            return self._is_refused_now(peer)  # On the same host the result is immediate.
        probe.close()
        return code == errno.ECONNREFUSED

    def _is_refused_now(self, peer: str) -> bool:
        """Check an open probe; return whether it was refused."""
        probe = self._probes[peer]
        code = probe.getsockopt(sockets.SOL_SOCKET, sockets.SO_ERROR)
        if code == 0:
            with suppress(OSError):
                probe.getpeername()
                # The port is open, perhaps only until the process has ended completely.
                self._end_probe(peer)
            return False
        self._end_probe(peer)
        return code == errno.ECONNREFUSED

    def _end_probe(self, peer: str) -> None:
        probe = self._probes.pop(peer, None)
        if probe is not None:
            self.sources.remove(probe.fileno())
            self._poller.unregister(probe.fileno())
            probe.close()
