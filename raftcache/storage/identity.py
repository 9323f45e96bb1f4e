"""The identity file, which says to which node a directory belongs, as readable JSON.

It is replaced atomically (write, fsync, rename, fsync of the directory). A new directory gets it
last, so a directory with an identity is complete.
"""

import re
from typing import Final, Literal, TypeAlias

import msgspec

from raftcache.checksum import crc32
from raftcache.errors import StorageError
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Index
from raftcache.settings import Durability

from .advice import other_format
from .files import Files, join, read_file, replace_file
from .wal_format import NODE_ID_BYTES_MAX, damaged

IDENTITY_NAME: Final = "identity"
FORMAT: Final = 2

_BYTES_MAX: Final = 1024 * 1024

State: TypeAlias = Literal["kept", "none", "lost"]
"""``kept``: in the directory. ``none``: not begun yet; other files are of a former incarnation.
``lost``: it was in memory, and ended with its process."""


class Identity(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The node of a directory, and the durability of its log."""

    format: int = FORMAT
    """The version of this file."""
    cluster_id: str
    """32 hexadecimal digits, drawn at the first start of the cluster."""
    node_id: str
    """As in ``n1``."""
    incarnation: int
    """Rises each time the node joins again. A node that lost its state must not use its old
    incarnation."""
    configuration: Configuration
    """The members at the cluster's first start, or when this node joined; later changes are in the
    log."""
    configuration_index: Index = 0
    """The log index of that configuration; 0: the cluster began with it."""
    state: State = "kept"
    """Where this incarnation's term, vote and log are."""
    durability: Durability = "fsync"
    """How the log was written since it was opened last."""
    boot_id: str = ""
    """The boot id of the kernel when the directory was opened last; used with ``os`` only."""
    clean: bool = True
    """Closed with everything on disk; used with ``os`` only."""


class _Stored(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    identity: msgspec.Raw
    checksum: str


class _AnyFormat(msgspec.Struct, frozen=True):
    class _Part(msgspec.Struct, frozen=True):
        format: int

    identity: _Part


def check_identity(identity: Identity) -> None:
    """Refuse an identity that can't be stored.

    Raises:
        StorageError: names the field.
    """
    if re.fullmatch(r"[0-9a-f]{32}", identity.cluster_id) is None:
        raise StorageError(f"cluster_id must be 32 hexadecimal digits: {identity.cluster_id!r}")
    if not 1 <= len(identity.node_id.encode()) <= NODE_ID_BYTES_MAX:
        raise StorageError(f"node_id must be 1 to {NODE_ID_BYTES_MAX} bytes: {identity.node_id!r}")
    if not 1 <= identity.incarnation < 2**63:
        raise StorageError(f"incarnation must be 1 or more: {identity.incarnation}")


def encode_identity(identity: Identity) -> bytes:
    """Return the content of an identity file."""
    content = msgspec.json.encode(identity)
    stored = _Stored(msgspec.Raw(content), _checksum(content))
    return msgspec.json.format(msgspec.json.encode(stored), indent=2) + b"\n"


def decode_identity(data: bytes, path: str) -> Identity:
    """Decode the content of an identity file.

    Raises:
        CorruptRecord: the file is damaged.
        WrongDirectory: a newer version of the program wrote it.
    """
    try:
        stored = msgspec.json.decode(data, type=_Stored)
        identity = msgspec.json.decode(stored.identity, type=Identity)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        _refuse_other_format(data, path)
        raise damaged(path, 0, f"it can't be read as an identity file ({error})") from error
    # The checksum is that of the stored text: decoding adds defaults.
    if stored.checksum != _checksum(msgspec.json.format(bytes(stored.identity), indent=-1)):
        raise damaged(path, 0, "its checksum is wrong")
    if identity.format != FORMAT:
        raise other_format(path, identity.format, FORMAT)
    return identity


def read_identity(files: Files, directory: str) -> Identity | None:
    """Return a directory's identity, or None if it has none.

    Raises:
        CorruptRecord, WrongDirectory: see :func:`decode_identity`.
        OSError: the file can't be read.
    """
    path = join(directory, IDENTITY_NAME)
    try:
        data = read_file(files, path, bytes_max=_BYTES_MAX)
    except FileNotFoundError:
        return None
    return decode_identity(data, path)


def write_identity(files: Files, directory: str, identity: Identity) -> None:
    """Replace a directory's identity; durable on return.

    Raises:
        OSError: the old identity is still there, or the new identity may be.
    """
    replace_file(files, directory, IDENTITY_NAME, encode_identity(identity))


def _checksum(content: bytes) -> str:
    """Return the checksum of an identity: of its compact JSON, whatever the file's layout is."""
    return f"crc32 {crc32(content):08x}"


def _refuse_other_format(data: bytes, path: str) -> None:
    try:
        version = msgspec.json.decode(data, type=_AnyFormat).identity.format
    except (msgspec.DecodeError, UnicodeDecodeError):
        return
    if version != FORMAT:
        raise other_format(path, version, FORMAT)
