"""Applies changed credentials to the sockets of a node."""

import logging
import threading
import time
from pathlib import Path
from typing import Final, NamedTuple

import zmq

from raftcache.common.formats.key_files import (
    TRUSTED_FILE,
    NodeKeys,
    Trusted,
    node_file,
    read_node_keys,
    read_trusted,
)
from raftcache.errors import KeyFileError
from raftcache.transport.curve import AuthenticatedSocket, Authenticator
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.rejected_connections import RejectedConnections
from raftcache.transport.socket_options import Socket

CHECK_S: Final = 0.2
"""How often the files are checked. A changed file has to take effect within a second."""

_log = logging.getLogger("raftcache.node")


class Credentials(NamedTuple):
    """The credential of a node, and the credentials that the node trusts."""

    own: NodeKeys
    trusted: Trusted


class CredentialWatch:
    """The newest credentials in a folder.

    A thread reads changed files, so that a slow file system does not delay the event loop.

    Raises:
        KeyFileError: a file can't be used.
    """

    def __init__(self, folder: str, name: str) -> None:
        self._folder = folder
        self._name = name
        self._paths = [Path(folder) / TRUSTED_FILE, Path(folder) / node_file(name)]
        self._state = self._read_state()
        self.latest = self._read()
        """Replaced after each change. While a file can't be used, the last credentials stay
        valid."""
        threading.Thread(target=self._run, name="raftcache-keys", daemon=True).start()

    def _run(self) -> None:
        logged = None
        while True:
            time.sleep(CHECK_S)
            state = self._read_state()
            if state == self._state:
                continue
            try:
                self.latest = self._read()
            except KeyFileError as error:
                # The next check tries again: the cause may end without a change of the files.
                if state != logged:
                    _log.error("the credentials stay as they were: %s", error)
                logged = state
            else:
                self._state = state
                _log.info("read the changed credentials in %s", self._folder)

    def _read(self) -> Credentials:
        return Credentials(read_node_keys(self._folder, self._name), read_trusted(self._folder))

    def _read_state(self) -> list[tuple[int, int]]:
        """Return what changes when a file is written or replaced, or gets another mode."""
        found = []
        for path in self._paths:
            try:
                status = path.stat()
            except OSError:
                found.append((0, 0))
            else:
                found.append((status.st_ino, status.st_ctime_ns))
        return found


class Access:
    """Decides who may connect to a node. Create it before the sockets.

    Args:
        context: the ZeroMQ context of the process.
        folder: the folder with the credentials.
        name: the name of the node.
        spare_files: how many file descriptors the connections of strangers may use.

    Raises:
        KeyFileError: the credentials can't be used.
    """

    def __init__(
        self, context: zmq.Context[Socket], folder: str, name: str, spare_files: int
    ) -> None:
        self._watch = CredentialWatch(folder, name)
        self._keys = self._watch.latest
        self.trusted_digest = self._keys.trusted.digest()
        """Identifies the trusted credentials that are in force."""
        self.authenticator = Authenticator(context, *self._keys, RejectedConnections(spare_files))
        self._problems: set[str] = set()
        """What was logged since the credentials changed."""

    def on_tick(self, peers: PeerSockets, *others: AuthenticatedSocket | None) -> None:
        """Apply changed credentials to the sockets, and log which peers refuse this node."""
        problems = peers.key_problems()
        for problem in problems - self._problems:
            _log.warning(
                "%s: copy the files of all nodes from the same folder, and name ports for clients "
                "in `join`",
                problem,
            )
        self._problems |= problems
        if self._watch.latest is self._keys:
            return
        before, self._keys = self._keys, self._watch.latest
        self.trusted_digest = self._keys.trusted.digest()
        if self.authenticator.update(*self._keys):
            for socket in filter(None, (peers.authentication, *others)):
                socket.disconnect()
        if before.own.public != self._keys.own.public:
            peers.renew()
        self._problems.clear()
