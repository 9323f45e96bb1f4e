"""Keeps an import from Redis from replacing the keys that clients have written in a job database.

Each batch of the import is a transaction that also creates an empty key, its *receipt*. All changes
of a transaction share one revision. A key is therefore as an import has left it if, and only if, a
receipt has the same ``mod_rev``. The receipts are in the cluster, so they are valid after an
interruption at any point, and for an import from any host.
"""

import secrets
from collections.abc import Iterator
from itertools import islice
from typing import Final

from raftcache.client.requests.records import Delete, Item
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.steps import REQUESTS
from raftcache.client.requests.wire_format import Fields
from raftcache.common.redis_databases import RECEIPTS_PREFIX
from raftcache.operations import PINNED_SUFFIX, REDIS_PREFIXES

from ....progress import ProgressNotes
from ..client import OneShotClient
from ..files.rows import Row
from .findings import Problem
from .server import RedisServer, Refusal

DRAIN_ADVICE: Final = (
    "Drain the old server instead: keep workers connected to it until its waiting, scheduled and "
    "retried jobs are done, and import only its other databases, each with a URL such as "
    "redis://HOST:PORT/1. --force replaces the keys, and destroys the jobs in them"
)
JOB_KEY_EXISTS: Final = Problem(
    "job_key_exists",
    f"the import would replace keys that clients have written in a job database. {DRAIN_ADVICE}",
)
JOB_KEY_CHANGED: Final = Problem(
    "job_key_changed",
    "a client has written keys in a job database during the import, and they were kept. The jobs "
    "that were copied until then are on both servers, and may run twice. Stop the clients of the "
    f"cluster before an import. {DRAIN_ADVICE}",
)
_DELETED_RECEIPTS_MAX: Final = 50
"""How many receipts one request deletes. They fit into the lowest ``limits.request``."""


class JobKeysChangedError(Exception):
    """Clients have written keys of a batch since the import began. The batch was not applied."""

    def __init__(self, database: int, names: list[bytes], detail: str = "") -> None:
        super().__init__(database, names)
        self.database = database
        self.names = names
        self.detail = detail


class JobGuard:
    """Checks and applies the writes of an import in one job database.

    With ``overwrite``, it replaces the keys of clients too, but still leaves receipts.
    """

    def __init__(
        self, client: OneShotClient, database: int, notes: ProgressNotes, *, overwrite: bool
    ) -> None:
        self._client = client
        self._database = database
        self._notes = notes
        self._overwrite = overwrite
        self._prefix = REDIS_PREFIXES[database]
        self._receipts_prefix = RECEIPTS_PREFIX + b"%d/" % database
        self._import_revisions = {*self._receipts()}
        self._last_revision = 0
        """The revision of the previous batch, which may have ended within a collection."""

    def client_keys_in(self, server: RedisServer, source: int, prefix: bytes) -> Iterator[bytes]:
        """Yield the names with a prefix that clients have written, and that the source has too."""
        if refusal := server.select(source):
            raise server.refused(f"SELECT {source}", refusal)
        for items in self._pages(prefix):
            keys = [item.key for item in items if item.mod_rev not in self._import_revisions]
            names = [key.removeprefix(self._prefix) for key in keys]
            kinds = server.read_all([("TYPE", name) for name in names])
            for name, kind in zip(names, kinds, strict=True):
                # A key whose type is refused is not copied, so it replaces nothing.
                if not isinstance(kind, Refusal) and kind != b"none":
                    yield name

    def apply(self, session: Session, rows: list[Row], operations: list[Fields]) -> list[Fields]:
        """Apply the operations that write some rows, and return their results.

        Raises:
            JobKeysChangedError: they would overwrite what a client has written.
        """
        receipt = self._receipts_prefix + secrets.token_hex(8).encode() + PINNED_SUFFIX
        writes = [*operations, {"op": "set", "key": receipt, "value": b""}]
        while True:  # A key may be written or may expire between the check and the transaction.
            conditions = [
                {"key": key, "field": "mod_rev", "cmp": "=", "to": revision}
                for key, revision in self._checked_revisions(rows).items()
            ]
            spec = RequestSpec("txn", {"compare": conditions, "then": writes}, Kind.MUTATION, dict)
            reply = self._client.send_once(session, spec)
            if reply["succeeded"]:
                results: list[Fields] = reply["results"]
                self._last_revision = results.pop()["mod_rev"]
                return results

    def _checked_revisions(self, rows: list[Row]) -> dict[bytes, int]:
        """Return the revisions that the keys must still have when the rows are written."""
        first = rows[0]
        continued = first.key if first.part and first.part.offset else None
        keys = {row.key for row in rows if not self._overwrite or row.key == continued}
        revisions = self._read_revisions(sorted(keys))
        if continued and revisions[continued] != self._last_revision:
            name = continued.removeprefix(self._prefix)
            raise JobKeysChangedError(self._database, [name], "only a part of it was copied")
        if names := [
            key.removeprefix(self._prefix)
            for key, revision in revisions.items()
            if revision and revision not in self._import_revisions and key != continued
        ]:
            raise JobKeysChangedError(self._database, names)
        return revisions

    def _read_revisions(self, keys: list[bytes]) -> dict[bytes, int]:
        """Return the ``mod_rev`` of each key, or 0 if it does not exist."""
        if not keys:
            return {}
        ops = [{"op": "stat", "key": key} for key in keys]
        results = self._client.send(RequestSpec("batch", {"ops": ops}, Kind.READ, dict))["results"]
        return {
            key: result["mod_rev"] if result["found"] else 0
            for key, result in zip(keys, results, strict=True)
        }

    def delete_unused_receipts(self, session: Session) -> None:
        """Delete the receipts of batches whose keys have all been changed or deleted."""
        unused = self._receipts()  # Before the keys, because another import may be adding both.
        for items in self._pages(b""):
            for item in items:
                unused.pop(item.mod_rev, None)
        deletions = map(Delete, unused.values())
        while batch := [*islice(deletions, _DELETED_RECEIPTS_MAX)]:
            self._client.send_once(session, REQUESTS.batch(batch))

    def _receipts(self) -> dict[int, bytes]:
        pages = self._client.pages(self._receipts_prefix, keys_only=True, snapshot=False)
        return {item.mod_rev: item.key for items in pages for item in items}

    def _pages(self, prefix: bytes) -> Iterator[tuple[Item[bytes], ...]]:
        listed = 0
        for items in self._client.pages(self._prefix + prefix, keys_only=True, snapshot=False):
            yield items
            listed += len(items)
            self._notes.say(f"checked {listed:,} keys in job database {self._database}")
