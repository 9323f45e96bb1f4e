"""Names the receipts of an import, which record the source of the keys in a Redis database.

A receipt is the empty key ``redis/imported/DESTINATION/SOURCES/SERVER_IDS/RANDOM~pinned``. If its
batch ends within a collection, a digest of that key follows ``RANDOM``. A file has a digest of its
content in the place of ``SERVER_IDS``.
"""

import re
import secrets
from collections.abc import Iterable
from hashlib import sha256
from typing import Final

from raftcache.common.formats.redis_databases import RECEIPTS_PREFIX
from raftcache.operations import PINNED_SUFFIX

_NAME: Final = re.compile(rb"(1[0-5]|\d)/(\d+(?:,\d+)*)/([^/]+)/")


def origin_of(receipt: bytes) -> tuple[int, list[int], set[bytes]]:
    """Return the destination, the source databases and the server IDs; no IDs if it has none."""
    if not (found := _NAME.match(receipt, len(RECEIPTS_PREFIX))):
        return 0, [], set()
    return int(found[1]), list(map(int, found[2].split(b","))), set(found[3].split(b","))


def is_unfinished(key: bytes, receipt: bytes) -> bool:
    """Return whether the batch of a receipt has left only a part of a collection."""
    return receipt.endswith(_end_for(key))


def _end_for(unfinished_key: bytes) -> bytes:
    return b"-%s%s" % (sha256(unfinished_key).hexdigest()[:16].encode(), PINNED_SUFFIX)


class ReceiptNames:
    """The names of the receipts for a copy from some databases of a server to one database."""

    def __init__(self, server_ids: set[bytes], sources: Iterable[int], destination: int) -> None:
        self.prefix = RECEIPTS_PREFIX + b"%d/" % destination
        """The prefix of all receipts of the destination, whatever their source is."""
        self._origin = {b"%d" % source for source in sources}, server_ids

    def new_name(self, unfinished_key: bytes | None) -> bytes:
        """Return a name that no other receipt has."""
        origin = b"/".join(b",".join(sorted(part)) for part in self._origin)
        end = PINNED_SUFFIX if unfinished_key is None else _end_for(unfinished_key)
        return b"%s%s/%s%s" % (self.prefix, origin, secrets.token_hex(8).encode(), end)

    def has_same_source(self, name: bytes) -> bool:
        """Return whether a receipt is from this server, and from one of these databases."""
        _, sources, server_ids = origin_of(name)
        our_sources, our_ids = self._origin
        return bool(our_ids & server_ids) and any(b"%d" % one in our_sources for one in sources)
