"""The files of a folder with credentials, which ``raftcache credentials`` writes.

- ``trusted.json``: the public keys of the cluster, of its nodes and of its clients
- ``node-NAME.json``: the secret keys of a node: its own, and that of the cluster
- ``client-NAME.json``: the key pair of a client, and the public keys of the cluster

The keys are CurveZMQ keys, encoded as 40 characters of Z85. All nodes share one server key pair,
the cluster key, so a client needs only one public key to reach any node. While the cluster key is
being rotated, the files contain both the old and the new key.
"""

import hashlib
import ipaddress
import os
import shlex
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Final, Literal, TypeAlias, TypeVar

import msgspec
import zmq

from raftcache.common.network.addresses import split_address
from raftcache.common.system.host import HAS_FILE_MODES
from raftcache.errors import KeyFileError

FORMAT: Final = 1
TRUSTED_FILE: Final = "trusted.json"
CREATE_KEYS: Final = "raftcache credentials create DIR --nodes n1,n2,n3"
"""The command that creates credentials."""

ClientRole: TypeAlias = Literal["read", "write", "admin"]
"""``read`` may read data and the status, ``write`` may also change data, and ``admin`` may also use
the operations for administration."""

Key: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"^[0-9A-Za-z.:+=^!/*?&<>()\[\]{}@%$#-]{40}$")]

T = TypeVar("T", bound="ClientKeys | NodeKeys | Trusted")


class KeyPair(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A public key and its secret key."""

    public: Key
    secret: Key

    def __repr__(self) -> str:
        """Leave out the secret key, because messages and logs contain this text."""
        return f"<KeyPair {self.public}>"


class ClientKeys(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``client-NAME.json``. ``cluster`` has two public keys during a rotation."""

    format: int
    name: str
    public: Key
    secret: Key
    cluster: Annotated[list[Key], msgspec.Meta(min_length=1)]

    def __repr__(self) -> str:
        """Leave out the secret key."""
        return f"<ClientKeys of {self.name}>"


class NodeKeys(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``node-NAME.json``: the node uses the first key pair of the cluster."""

    format: int
    name: str
    public: Key
    secret: Key
    cluster: Annotated[list[KeyPair], msgspec.Meta(min_length=1)]

    def __repr__(self) -> str:
        """Leave out the secret key."""
        return f"<NodeKeys of {self.name}>"


class TrustedClient(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The role and the public key of a client. It has two keys during a rotation."""

    role: ClientRole
    keys: list[Key]


class Trusted(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``trusted.json``: all public keys."""

    format: int
    cluster: Annotated[list[Key], msgspec.Meta(min_length=1)]
    nodes: dict[str, list[Key]]
    clients: dict[str, TrustedClient]

    def digest(self) -> str:
        """Return a hash of the keys, names and roles that does not depend on their order."""
        nodes = {name: sorted(keys) for name, keys in self.nodes.items()}
        clients = {
            name: (client.role, sorted(client.keys)) for name, client in self.clients.items()
        }
        content = msgspec.json.encode((sorted(self.cluster), nodes, clients), order="sorted")
        return hashlib.sha256(content).hexdigest()[:16]


def read_client_keys(path: str | Path) -> ClientKeys:
    """Read the file of a client.

    Raises:
        KeyFileError: The file is missing or malformed, or other users can read it.
    """
    return _read(Path(path), ClientKeys)


def read_node_keys(folder: str | Path, name: str) -> NodeKeys:
    """Read the file of a node.

    Raises:
        KeyFileError: See :func:`read_client_keys`. The file may also belong to another node.
    """
    path = Path(folder) / node_file(name)
    if not path.exists() and (Path(folder) / TRUSTED_FILE).exists():
        credential = shlex.join([str(Path(folder).resolve()), name])
        raise KeyFileError(
            f"{path} does not exist. Put it back, or revoke any lost credential of {name} and "
            f"create it with:  raftcache credentials add {credential} --node"
        )
    found = _read(path, NodeKeys)
    if found.name != name:
        raise KeyFileError(f"{path} has the credential of {found.name}, not of {name}")
    return found


def read_trusted(folder: str | Path) -> Trusted:
    """Read which keys are trusted.

    Raises:
        KeyFileError: The file is missing or malformed, or other users can change it.
    """
    return _read(Path(folder) / TRUSTED_FILE, Trusted)


def require_keys(endpoints: Iterable[str], folder: str) -> None:
    """Check that a node has credentials, or listens only where no other host can connect.

    Raises:
        KeyFileError: Credentials are required but missing. The message says how to create them.
    """
    for endpoint in endpoints:
        if not folder and not is_local(endpoint):
            raise KeyFileError(
                f"{endpoint} can be reached from other hosts, so it needs credentials. Create them"
                f" with:  {CREATE_KEYS}   and start the node with --keys DIR"
            )


def is_local(endpoint: str) -> bool:
    """Return whether only processes of this host can connect to an endpoint."""
    return not endpoint.startswith("tcp://") or is_loopback(split_address(endpoint).host)


def is_loopback(host: str) -> bool:
    """Return whether only this host can reach an address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def node_file(name: str) -> str:
    """Return the name of a node's file."""
    return f"node-{name}.json"


def client_file(name: str) -> str:
    """Return the name of a client's file."""
    return f"client-{name}.json"


def encrypt(socket: "zmq.Socket[bytes]", own: KeyPair | ClientKeys | NodeKeys, server: str) -> None:
    """Enable CurveZMQ for a socket's future connections. ``server`` is the nodes' public key."""
    socket.setsockopt(zmq.CURVE_PUBLICKEY, own.public.encode())
    socket.setsockopt(zmq.CURVE_SECRETKEY, own.secret.encode())
    socket.setsockopt(zmq.CURVE_SERVERKEY, server.encode())


_CLIENT_FILE = (
    "A client needs a file such as client-admin.json, from `raftcache credentials create`"
)
_IN_KUBERNETES = (
    "In Kubernetes, set `defaultMode: 0440` for the secret, and `securityContext.fsGroup` for the "
    "pod"
)
_READ_ONLY_MOUNT = f"It is mounted read-only: change the mode at its source. {_IN_KUBERNETES}"


def _read(path: Path, kind: type[T]) -> T:
    try:
        _check_access(path, path.stat(), is_secret=kind is not Trusted)
        data = path.read_bytes()
    except FileNotFoundError:
        advice = _CLIENT_FILE if kind is ClientKeys else f"Create credentials with:  {CREATE_KEYS}"
        raise KeyFileError(f"{path} does not exist. {advice}") from None
    except PermissionError:
        raise KeyFileError(
            f"the user of this process may not read {path}. If it belongs to root, give it the "
            f"group of that user and the mode 0640. {_IN_KUBERNETES}"
        ) from None
    except OSError as error:
        raise KeyFileError(f"{path} can't be read: {error.strerror}") from None
    try:
        found = msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        # The error names the field, but no values.
        if kind is ClientKeys:
            raise KeyFileError(
                f"{path} is not a client credential: {error}. {_CLIENT_FILE}"
            ) from None
        raise KeyFileError(f"{path} is not a file of `raftcache credentials`: {error}") from None
    if found.format != FORMAT:
        raise KeyFileError(f"{path}: this version reads format {FORMAT}, not {found.format}")
    return found


def _check_access(path: Path, status: os.stat_result, *, is_secret: bool) -> None:
    """Raise an error if other users can use a file.

    A file that belongs to root may be group-readable, because that is how secrets are mounted in
    containers.
    """
    if not stat.S_ISREG(status.st_mode):
        raise KeyFileError(f"{path} is not a file")
    if not HAS_FILE_MODES:
        return
    if status.st_uid not in (0, os.geteuid()):
        raise KeyFileError(
            f"{path} belongs to another user. It must belong to the user of this process or to root"
        )
    allowed = 0o640 if status.st_uid == 0 else 0o600
    if not is_secret:
        allowed |= 0o044
    mode = stat.S_IMODE(status.st_mode)
    if mode & 0o777 & ~allowed:
        use = "read" if is_secret else "change"
        is_read_only = os.statvfs(path).f_flag & os.ST_RDONLY
        advice = _READ_ONLY_MOUNT if is_read_only else f"Run:  chmod {allowed:o} {path}"
        raise KeyFileError(f"{path} has mode {mode:04o}, so other users can {use} it. {advice}")
