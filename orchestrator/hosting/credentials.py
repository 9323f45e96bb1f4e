"""The folder with all credentials of a cluster.

:mod:`raftcache.common.formats.key_files` describes the files.

Replacing a key takes several steps, because files reach the hosts one after the other. Both keys
are valid between the first step and the last.
"""

from pathlib import Path
from typing import Final, Literal, TypeAlias

import zmq
from msgspec.structs import replace

from raftcache.common.formats.key_files import (
    FORMAT,
    TRUSTED_FILE,
    ClientKeys,
    ClientRole,
    KeyPair,
    NodeKeys,
    Trusted,
    TrustedClient,
    client_file,
    node_file,
    read_client_keys,
    read_node_keys,
    read_trusted,
)
from raftcache.common.text.program import PROGRAM_NAME
from raftcache.errors import KeyFileError
from raftcache.protocol.join import is_node_name

from ..display import shell_word
from ..errors import BadConfiguration, UsageError
from ..files import format_json, make_folder, replace_file

CLUSTER: Final = "cluster"
"""The name of the key pair that all nodes use as servers."""
ADMIN: Final = "admin"
"""The client that is created with the folder."""

RotationStage: TypeAlias = Literal["added", "used", "removed"]
"""What has happened to a new key, or to the old one: nodes and clients know the new key, the nodes
use it, and the old key is not valid any more."""


class CredentialFolder:
    """The credentials in a folder.

    Raises:
        BadConfiguration: a file is missing or wrong.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            self.trusted = read_trusted(path)
        except KeyFileError as error:
            raise BadConfiguration(str(error)) from error

    @classmethod
    def create(cls, path: Path, nodes: list[str]) -> "CredentialFolder":
        """Create the credentials of a cluster, of its nodes, and of a client with the role admin.

        Raises:
            BadConfiguration: the folder has credentials already.
        """
        for name in nodes:
            _check_name(name)
        if ADMIN in nodes or len(set(nodes)) < len(nodes):
            raise UsageError(f"the names of the nodes must differ, and none can be '{ADMIN}'")
        if (path / TRUSTED_FILE).exists():
            raise BadConfiguration(
                f"{path} has credentials already",
                hint=f"{PROGRAM_NAME} credentials list {shell_word(path)}   shows them\n"
                f"{PROGRAM_NAME} credentials add {shell_word(path)} NAME   adds a credential",
            )
        make_folder(path)
        _hide_from_git(path)
        cluster, admin = new_pair(), new_pair()
        pairs = {name: new_pair() for name in nodes}
        for name, pair in pairs.items():
            _write(path / node_file(name), _node_keys(name, pair, [cluster]))
        _write(path / client_file(ADMIN), _client_keys(ADMIN, admin, [cluster.public]))
        trusted = Trusted(
            FORMAT,
            [cluster.public],
            {name: [pair.public] for name, pair in pairs.items()},
            {ADMIN: TrustedClient("admin", [admin.public])},
        )
        # The last one, so that an interrupted command can be repeated.
        _write(path / TRUSTED_FILE, trusted)
        return cls(path)

    def add_node(self, name: str) -> Path:
        """Create the credential of another node; return its file."""
        self._check_new(name)
        pair = new_pair()
        path = self.path / node_file(name)
        _write(path, _node_keys(name, pair, self._cluster_pairs()))
        self._save(replace(self.trusted, nodes={**self.trusted.nodes, name: [pair.public]}))
        return path

    def add_client(self, name: str, role: ClientRole) -> Path:
        """Create the credential of another client; return its file."""
        self._check_new(name)
        pair = new_pair()
        path = self._client_path(name)
        _write(path, _client_keys(name, pair, self.trusted.cluster))
        self._trust_client(name, TrustedClient(role, [pair.public]))
        return path

    def revoke(self, name: str) -> Path:
        """Remove a node or a client and its file; return the path of the file."""
        self._check_known(name)
        nodes = dict(self.trusted.nodes)
        clients = dict(self.trusted.clients)
        path = self.path / (node_file(name) if name in nodes else client_file(name))
        nodes.pop(name, None)
        clients.pop(name, None)
        self._save(replace(self.trusted, nodes=nodes, clients=clients))
        path.unlink(missing_ok=True)
        return path

    def replace(self, name: str, *, proceed: bool) -> RotationStage:
        """Begin to replace a credential, or ``proceed`` with the next step; return what was done.

        Raises:
            UsageError: there is no such credential, or this step is not the next one.
        """
        keys = self._keys_of(name)
        if proceed != (len(keys) > 1):
            command = f"{PROGRAM_NAME} credentials replace {shell_word(self.path)} {name}"
            if proceed:
                raise UsageError(f"the credential of {name} is not being replaced", hint=command)
            raise UsageError(
                f"the credential of {name} is being replaced already", hint=f"{command} --next"
            )
        if name == CLUSTER:
            return self._replace_cluster()
        if proceed and self._has_key(name, keys[-1]):
            self._trust(name, keys[-1:])
            return "removed"
        # An interrupted command may have announced a key that nobody has.
        pair = new_pair()
        self._trust(name, [keys[0], pair.public])
        if name in self.trusted.nodes:
            _write(self.path / node_file(name), _node_keys(name, pair, self._cluster_pairs()))
        else:
            _write(self._client_path(name), _client_keys(name, pair, self.trusted.cluster))
        return "added"

    def absent_clients(self) -> list[str]:
        """Return the clients whose files are not in the folder, because they were moved."""
        return [name for name in self.trusted.clients if not self._client_path(name).exists()]

    def _has_key(self, name: str, key: str) -> bool:
        """Return whether a node or a client has this key; if its file is elsewhere, assume so."""
        if name in self.trusted.nodes:
            return self._node(name).public == key
        return name in self.absent_clients() or self._client(name).public == key

    def _replace_cluster(self) -> RotationStage:
        """Take the next step: clients know a key before nodes use it, and longer than they do."""
        pairs = self._cluster_pairs()
        known = self.trusted.cluster
        if len(known) == 1:
            pairs = [pairs[0], new_pair()]
            self._give_cluster_pairs(pairs)
            self._give_cluster_keys([pair.public for pair in pairs])
            return "added"
        if len(pairs) > 1:
            self._give_cluster_pairs(pairs[-1:])
            return "used"
        self._give_cluster_keys(known[-1:])
        return "removed"

    def _give_cluster_keys(self, keys: list[str]) -> None:
        for name in self.trusted.clients.keys() - set(self.absent_clients()):
            _write(self._client_path(name), replace(self._client(name), cluster=keys))
        self._save(replace(self.trusted, cluster=keys))

    def _give_cluster_pairs(self, pairs: list[KeyPair]) -> None:
        # The first node is the last one, because its file shows which step was taken.
        for name in reversed(self.trusted.nodes):
            _write(self.path / node_file(name), replace(self._node(name), cluster=pairs))

    def _cluster_pairs(self) -> list[KeyPair]:
        """Return the key pairs of the cluster, which the file of each node has."""
        if not self.trusted.nodes:
            raise BadConfiguration(f"{self.path} has no node, so the secret key is lost")
        for name in self.trusted.nodes:
            if (self.path / node_file(name)).exists():
                return list(self._node(name).cluster)
        raise BadConfiguration(
            f"{self.path} has no file of a node, and only node files have the secret key of the"
            " cluster",
            hint="run this command where the credentials were created",
        )

    def _client_path(self, name: str) -> Path:
        return self.path / client_file(name)

    def _keys_of(self, name: str) -> list[str]:
        if name == CLUSTER:
            return self.trusted.cluster
        self._check_known(name)
        if name in self.trusted.nodes:
            return self.trusted.nodes[name]
        return self.trusted.clients[name].keys

    def _trust(self, name: str, keys: list[str]) -> None:
        if name in self.trusted.nodes:
            self._save(replace(self.trusted, nodes={**self.trusted.nodes, name: keys}))
        else:
            self._trust_client(name, replace(self.trusted.clients[name], keys=keys))

    def _trust_client(self, name: str, client: TrustedClient) -> None:
        self._save(replace(self.trusted, clients={**self.trusted.clients, name: client}))

    def _save(self, trusted: Trusted) -> None:
        _write(self.path / TRUSTED_FILE, trusted)
        self.trusted = trusted

    def _node(self, name: str) -> NodeKeys:
        try:
            return read_node_keys(self.path, name)
        except KeyFileError as error:
            raise BadConfiguration(str(error)) from error

    def _client(self, name: str) -> ClientKeys:
        try:
            return read_client_keys(self._client_path(name))
        except KeyFileError as error:
            raise BadConfiguration(str(error)) from error

    def _check_new(self, name: str) -> None:
        _check_name(name)
        if name in self.trusted.nodes or name in self.trusted.clients:
            raise UsageError(
                f"{self.path} has a credential of {name} already",
                hint=f"{PROGRAM_NAME} credentials replace {shell_word(self.path)} {name}   "
                "replaces it",
            )

    def _check_known(self, name: str) -> None:
        known = [*self.trusted.nodes, *self.trusted.clients]
        if name not in known:
            raise UsageError(
                f"{self.path} has no credential of '{name[:40]}'",
                hint=f"it has: {', '.join(known)}",
            )


def new_pair() -> KeyPair:
    """Return a new key pair."""
    public, secret = zmq.curve_keypair()
    return KeyPair(public.decode(), secret.decode())


def _hide_from_git(folder: Path) -> None:
    """Make Git ignore an empty folder, or only the credentials in a folder with other files."""
    ignore = folder / ".gitignore"
    if not any(folder.iterdir()):
        replace_file(ignore, b"*\n", private=True)
        return
    rules = ignore.read_bytes() if ignore.exists() else b""
    added = f"\n/{TRUSTED_FILE}\n/{node_file('*')}\n/{client_file('*')}\n".encode()
    if added not in rules:
        replace_file(ignore, rules + added)


def _check_name(name: str) -> None:
    if name == CLUSTER or not is_node_name(name):
        raise UsageError(
            f"'{name[:40]}' can't be the name of a node or a client",
            hint="use 1 to 64 letters, digits, dots, hyphens and underscores",
        )


def _node_keys(name: str, pair: KeyPair, cluster: list[KeyPair]) -> NodeKeys:
    return NodeKeys(FORMAT, name, pair.public, pair.secret, cluster)


def _client_keys(name: str, pair: KeyPair, cluster: list[str]) -> ClientKeys:
    return ClientKeys(FORMAT, name, pair.public, pair.secret, cluster)


def _write(path: Path, content: Trusted | NodeKeys | ClientKeys) -> None:
    replace_file(path, format_json(content), private=True)
