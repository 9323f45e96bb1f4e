"""Names the receipts of an import, which record the source of the keys in a job database.

A receipt is the empty key ``redis/imported/DESTINATION/SOURCES/SERVER_IDS/RANDOM~pinned``. If its
batch ends within a collection, a digest of that key follows ``RANDOM``.
"""

import secrets
import socket
from collections.abc import Iterable
from hashlib import sha256
from typing import Final

from raftcache.common.formats.redis_databases import RECEIPTS_PREFIX
from raftcache.operations import PINNED_SUFFIX

from .server import RedisServer

_LOOPBACK_HOSTS: Final = {"localhost", "127.0.0.1", "[::1]"}


def read_server_ids(server: RedisServer) -> set[bytes]:
    """Return short digests of the facts that identify a server. One equal digest is enough.

    The address outlasts a restart, and needs no ``INFO``. The run ID is the same at each address of
    the server, and the replication ID is also that of its replicas.
    """
    host = server.address.host.lower()
    facts = (
        f"{socket.gethostname() if host in _LOOPBACK_HOSTS else host}:{server.address.port}",
        server.info("server").get("run_id", ""),
        server.info("replication").get("master_replid", ""),
    )
    # A hosted server may report zeros instead of an ID.
    return {sha256(fact.encode()).hexdigest()[:8].encode() for fact in facts if fact.strip("0")}


def is_unfinished(key: bytes, receipt: bytes) -> bool:
    """Return whether the batch of a receipt has left only a part of a collection."""
    return receipt.endswith(_end_for(key))


def _end_for(unfinished_key: bytes) -> bytes:
    return b"-%s%s" % (sha256(unfinished_key).hexdigest()[:16].encode(), PINNED_SUFFIX)


class ReceiptNames:
    """The names of the receipts for a copy from some databases of a server to a job database."""

    def __init__(self, server_ids: set[bytes], sources: Iterable[int], destination: int) -> None:
        self.prefix = RECEIPTS_PREFIX + b"%d/" % destination
        """The prefix of all receipts of the job database, whatever their source is."""
        self._origin = {b"%d" % source for source in sources}, server_ids

    def new_name(self, unfinished_key: bytes | None) -> bytes:
        """Return a name that no other receipt has."""
        origin = b"/".join(b",".join(sorted(part)) for part in self._origin)
        end = PINNED_SUFFIX if unfinished_key is None else _end_for(unfinished_key)
        return b"%s%s/%s%s" % (self.prefix, origin, secrets.token_hex(8).encode(), end)

    def has_same_source(self, name: bytes) -> bool:
        """Return whether a receipt is from this server, and from one of these databases."""
        *origin, _ = name.removeprefix(self.prefix).split(b"/")
        return len(origin) == len(self._origin) and all(
            ours.intersection(theirs.split(b","))
            for ours, theirs in zip(self._origin, origin, strict=True)
        )
