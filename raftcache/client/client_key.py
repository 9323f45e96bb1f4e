"""The credential of a client, from a file that ``raftcache credentials`` has created.

The file is read again for each new connection, so a running client uses a replaced credential.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

import zmq

from raftcache.common.formats.key_files import ClientKeys, encrypt, read_client_keys
from raftcache.common.process.environment import read_variable
from raftcache.errors import KeyFileError

KEY_VARIABLE: Final = "RAFTCACHE_KEY"


class ClientKey:
    """The credential of a client, shared by all of its connections.

    Raises:
        KeyFileError: The file cannot be used.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path).absolute()
        self._keys = read_client_keys(self.path)
        self._failed: dict[str, str] = {}
        """The key of the cluster with which the last handshake has failed, by endpoint."""

    def encrypt(self, socket: "zmq.Socket[bytes]", endpoint: str) -> str:
        """Prepare a socket for its connection to a node; return the key that it expects there.

        While the cluster's key is replaced, the file has two, and a node uses one of them.
        """
        keys = self.read()
        failed = self._failed.get(endpoint)
        cluster_key = next((key for key in keys.cluster if key != failed), keys.cluster[0])
        encrypt(socket, keys, cluster_key)
        return cluster_key

    def read(self) -> ClientKeys:
        """Return the present content of the file; while it can't be read, the previous one."""
        with suppress(KeyFileError):
            self._keys = read_client_keys(self.path)
        return self._keys

    def on_failure(self, endpoint: str, cluster_key: str) -> None:
        """Record that a handshake has failed: the next one uses another key of the cluster."""
        self._failed[endpoint] = cluster_key


def find_key(path: str | Path | None) -> ClientKey | None:
    """Return the credential in this file. None: the file that RAFTCACHE_KEY names, if it is set.

    Raises:
        KeyFileError: The file cannot be used.
    """
    found = read_variable(KEY_VARIABLE) if path is None else path
    return ClientKey(found) if found else None
