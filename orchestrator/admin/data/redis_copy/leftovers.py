"""Finds the keys that an earlier import has copied, and that the source no longer has."""

from collections.abc import Iterator
from typing import Final

from raftcache.client.requests.records import Item
from raftcache.common.formats.redis_databases import RECEIPTS_PREFIX
from raftcache.job_systems.in_use import name_of
from raftcache.operations import REDIS_PREFIXES

from ....progress import ProgressNotes
from ..capacity import database_of
from ..client import OneShotClient
from .findings import Findings, Problem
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
CHANGED_KEYS_REMAIN: Final = Problem(
    "changed_keys_remain",
    "keys of an earlier import remain that Redis no longer has, and clients have changed them "
    "since. Delete them, unless you need these changes",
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

    def report(self, findings: Findings, notes: ProgressNotes) -> None:
        """Report all remaining keys as problems."""
        for item in self.unchanged(findings, notes):
            findings.add(KEYS_REMAIN, database_of(item.key), name_of(item.key))

    def unchanged(self, findings: Findings, notes: ProgressNotes) -> Iterator[Item[bytes]]:
        """Yield the keys that may be deleted, and report those that a client has changed."""
        for database, item in self._find(notes):
            if item.mod_rev in self._sources[database]:
                yield item
            else:
                findings.add(CHANGED_KEYS_REMAIN, database, name_of(item.key))

    def _find(self, notes: ProgressNotes) -> Iterator[tuple[int, Item[bytes]]]:
        """Yield the keys with their databases, unless they are about to expire."""
        for database, sources in self._sources.items():
            start = REDIS_PREFIXES[database]
            for page in self._client.pages(start + self._prefix, keys_only=True, snapshot=False):
                notes.say(f"looking for keys of an earlier import in database {database}")
                old, origins = {}, set()
                for item in page:
                    origin = sources.get(item.mod_rev) or sources.get(item.create_rev)
                    if origin and not (item.ttl and item.ttl < TOLERANCE_SECONDS):
                        old[item.key.removeprefix(start)] = item
                        origins.update(origin)
                for source in origins:
                    old = {name: old[name] for name in self._missing(source, list(old))}
                yield from ((database, item) for item in old.values())

    def _missing(self, source: int, names: list[bytes]) -> list[bytes]:
        """Return the names of which Redis says that they do not exist."""
        if self._server.select(source):
            return []
        kinds = self._server.read_all([("TYPE", name) for name in names])
        return [name for name, kind in zip(names, kinds, strict=True) if kind == b"none"]
