"""Applies changed keys to the sockets of a node."""

import logging

import zmq

from ...transport.curve import AuthenticatedSocket, Authenticator
from ...transport.peer_sockets import PeerSockets
from ...transport.rejected_connections import RejectedConnections
from ...transport.socket_options import Socket
from .key_watch import KeyWatch

_log = logging.getLogger("raftcache.node")


class Access:
    """Decides who may connect to a node. Create it before the sockets.

    Args:
        context: the ZeroMQ context of the process.
        folder: the folder with the keys.
        name: the name of the node.
        spare_files: how many file descriptors the connections of strangers may use.

    Raises:
        KeyFileError: the keys can't be used.
    """

    def __init__(
        self, context: zmq.Context[Socket], folder: str, name: str, spare_files: int
    ) -> None:
        self._watch = KeyWatch(folder, name)
        self._keys = self._watch.latest
        self.trusted_digest = self._keys.trusted.digest()
        """Identifies the trusted keys that are in force."""
        self.authenticator = Authenticator(context, *self._keys, RejectedConnections(spare_files))
        self._peers: PeerSockets | None = None
        self._sockets: list[AuthenticatedSocket] = []
        self._problems: set[str] = set()
        """What was logged since the keys changed."""

    def set_sockets(self, peers: PeerSockets, *sockets: AuthenticatedSocket | None) -> None:
        """Record the sockets that are protected."""
        self._peers = peers
        self._sockets = [one for one in (peers.authentication, *sockets) if one is not None]

    def on_tick(self) -> None:
        """Apply changed keys, and log which peers refuse those of this node."""
        assert self._peers is not None, "its sockets are open"
        problems = self._peers.key_problems()
        for problem in problems - self._problems:
            _log.warning(
                "%s: copy the files of all nodes from the same folder, and name ports for clients "
                "in `join`",
                problem,
            )
        self._problems |= problems
        if self._watch.latest is not self._keys:
            self._apply(self._peers)

    def _apply(self, peers: PeerSockets) -> None:
        before, self._keys = self._keys, self._watch.latest
        self.trusted_digest = self._keys.trusted.digest()
        if self.authenticator.update(*self._keys):
            for socket in self._sockets:
                socket.disconnect()
        if before.own.public != self._keys.own.public:
            peers.renew()
        self._problems.clear()
