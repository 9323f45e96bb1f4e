"""Finds the keys that an earlier import has copied, and that the source no longer has."""

from collections.abc import Iterator
from typing import Final

from raftcache.client.requests.records import Item
from raftcache.common.formats.redis_databases import RECEIPTS_PREFIX
from raftcache.operations import REDIS_PREFIXES

from ....progress import ProgressNotes
from ..client import OneShotClient
from .findings import Problem
from .receipts import origin_of
from .redis_source import read_server_ids
from .selection import Selection
from .server import RedisServer
from .transfer import TOLERANCE_SECONDS

KEYS_REMAIN: Final = Problem(
    "keys_remain",
    "keys of an earlier import remain that Redis no longer has, so ended sessions may be valid and "
    "finished jobs may run again. --force deletes these keys",
    names_all=False,
)


class Leftovers:
    """Create it before a copy. Afterwards, it then only examines the keys that were not copied."""

    def __init__(self, client: OneShotClient, server: RedisServer, selection: Selection) -> None:
        self._client = client
        self._server = server
        self._prefix = selection.prefix
        self._sources: dict[int, dict[int, list[int]]] = {}
        """For each database of the cluster, the source databases of each receipt's revision."""
        server_ids = read_server_ids(server)
        for items in client.pages(RECEIPTS_PREFIX, keys_only=True, snapshot=False):
            for item in items:
                destination, sources, ids = origin_of(item.key)
                if ids & server_ids and selection.routes(sources):
                    self._sources.setdefault(destination, {})[item.mod_rev] = sources

    def find(self, notes: ProgressNotes) -> Iterator[Item[bytes]]:
        """Yield the keys, unless a client has changed them or they are about to expire."""
        for database, sources in self._sources.items():
            start = REDIS_PREFIXES[database]
            for page in self._client.pages(start + self._prefix, keys_only=True, snapshot=False):
                notes.say(f"looking for keys of an earlier import in database {database}")
                old = {
                    item.key.removeprefix(start): item
                    for item in page
                    if item.mod_rev in sources and not (item.ttl and item.ttl < TOLERANCE_SECONDS)
                }
                for source in {one for item in old.values() for one in sources[item.mod_rev]}:
                    old = {name: old[name] for name in self._missing(source, list(old))}
                yield from old.values()

    def _missing(self, source: int, names: list[bytes]) -> list[bytes]:
        """Return the names of which Redis says that they do not exist."""
        if self._server.select(source):
            return []
        kinds = self._server.read_all([("TYPE", name) for name in names])
        return [name for name, kind in zip(names, kinds, strict=True) if kind == b"none"]
