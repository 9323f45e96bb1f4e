"""Keeps an import from replacing the keys that clients have written in a job database.

Each batch of the import is a transaction that also creates an empty key, its *receipt*. All changes
of a transaction share one revision. A key is therefore as an import has left it if, and only if, a
receipt has the same ``mod_rev``. The receipts are in the cluster, so they are valid after an
interruption at any point, and for an import from any host. Only the keys that came from the same
source may be replaced, because the keys of another source contain other jobs. A completely
imported queue is never replaced by a shorter queue, because the source may have been flushed.
"""

from collections.abc import Iterator
from typing import Final

from raftcache.client.requests import maps
from raftcache.client.requests.records import Item
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.wire_format import whole_reply
from raftcache.operations import REDIS_PREFIXES

from ....display import counted, shorten
from ....progress import ProgressNotes
from ..client import OneShotClient
from ..files.rows import Row
from .findings import Problem
from .receipts import ReceiptNames, is_unfinished

DRAIN_ADVICE: Final = (
    "Drain the old server instead: keep workers connected to it until its waiting, scheduled and "
    "retried jobs are done, and import only its other databases, each with a URL such as "
    "redis://HOST:PORT/1. --force replaces the keys, and destroys the jobs in them"
)
JOB_KEY_CHANGED: Final = Problem(
    "job_key_changed",
    "a client has written keys in a job database during the import, and they were kept. The jobs "
    "that were copied until then are on both servers, and may run twice. Stop the clients of the "
    f"cluster before an import. {DRAIN_ADVICE}",
)
SHORTER_ADVICE: Final = (
    "If workers have done the missing jobs at the old server, use --force. Otherwise --force "
    "destroys these jobs: drain the old server instead"
)
QUEUE_SHRUNK: Final = Problem(
    "queue_shrunk",
    "a queue has shrunk at the source during the import, and its earlier copy was kept. "
    f"{SHORTER_ADVICE}",
)
LATE_CONFLICTS: Final = frozenset({JOB_KEY_CHANGED, QUEUE_SHRUNK})
_QUEUE_TYPES: Final = frozenset({"list", "zset", "stream"})


class JobKeysChangedError(Exception):
    """Keys of a batch have changed on either side since the check. The batch was not applied."""

    def __init__(
        self,
        database: int,
        names: list[bytes],
        detail: str = "",
        problem: Problem = JOB_KEY_CHANGED,
    ) -> None:
        super().__init__(database, names)
        self.database = database
        self.names = names
        self.detail = detail
        self.problem = problem


class WriteGuard:
    """Checks and applies the writes of an import in one database.

    With ``overwrite``, it replaces the keys of clients too, but still leaves receipts. In a cache
    database, where ``has_jobs`` is False, it does nothing but leave receipts.
    """

    def __init__(
        self,
        client: OneShotClient,
        database: int,
        receipt_names: ReceiptNames,
        notes: ProgressNotes,
        *,
        overwrite: bool,
        has_jobs: bool = True,
    ) -> None:
        self.has_jobs = has_jobs
        self._client = client
        self._database = database
        self._notes = notes
        self._overwrite = overwrite
        self._prefix = REDIS_PREFIXES[database]
        self._receipt_names = receipt_names
        receipts = self._receipts()
        self._import_revisions = {
            revision: name
            for revision, name in receipts.items()
            if receipt_names.has_same_source(name)
        }
        """The receipts of the same source, by revision."""
        self._other_import_revisions = receipts.keys() - self._import_revisions
        self._own_revisions: set[int] = set()
        """The revisions of this import's batches. A file may have a key twice."""
        self._last_revision = 0
        """The revision of the previous batch, which may have ended within a collection."""
        self._added_collections = 0
        self._added_example = b""

    @property
    def is_repeated_import(self) -> bool:
        """Whether an earlier import has copied keys of the same source to this database."""
        return bool(self._import_revisions)

    def has_imported(self, revision: int) -> bool:
        """Return whether a key with this revision is as an import of this source has left it."""
        return revision in self._import_revisions or revision in self._own_revisions

    def _is_complete_queue(self, key: bytes, kind: str | None, revision: int) -> bool:
        """Return whether a key may be a queue, and this source's import has copied all of it."""
        receipt = self._import_revisions.get(revision)
        return kind in _QUEUE_TYPES and receipt is not None and not is_unfinished(key, receipt)

    def apply(
        self, session: Session, rows: list[Row], operations: list[maps.Operation]
    ) -> list[maps.Result]:
        """Apply the operations that write some rows, and return their results.

        Raises:
            JobKeysChangedError: they would overwrite what a client has written, or shorten a queue.
        """
        receipt = self._receipt_names.new_name(None if rows[-1].is_last else rows[-1].key)
        writes: list[maps.Operation] = [*operations, {"op": "set", "key": receipt, "value": b""}]
        check = self._checked_revisions if self.is_repeated_import else self._expected_revisions
        revisions = check(rows) if self.has_jobs else {}
        while True:  # A key may be written or may expire between the check and the transaction.
            conditions: list[maps.Condition] = [
                {"key": key, "field": "mod_rev", "cmp": "=", "to": revision}
                for key, revision in revisions.items()
            ]
            spec = RequestSpec(
                "txn", {"compare": conditions, "then": writes}, Kind.MUTATION, whole_reply
            )
            reply = self._client.send_once(session, spec)
            if reply["succeeded"]:
                results = reply["results"]
                self._last_revision = results.pop()["mod_rev"]
                self._own_revisions.add(self._last_revision)
                self._count_added_collections(operations, results)
                return results
            revisions = self._checked_revisions(rows)

    def _count_added_collections(
        self, operations: list[maps.Operation], results: list[maps.Result]
    ) -> None:
        """Count the collections that did not exist. The copy of a collection first deletes it."""
        for operation, result in zip(operations, results, strict=True):
            if operation["op"] == "delete" and not result.get("deleted"):
                self._added_collections += 1
                self._added_example = self._added_example or operation["key"]

    def warnings(self) -> Iterator[str]:
        """Warn if this import may have brought back queues that workers had drained."""
        if self.has_jobs and self.is_repeated_import and self._added_collections:
            name = self._added_example.removeprefix(self._prefix).decode(errors="replace")
            yield (
                f"an earlier import has copied this source to job database {self._database}, and "
                f"this import has added {counted(self._added_collections, 'collection')}, such as "
                f"{shorten(name)!r}. Any job in them that workers had already finished in the "
                "cluster will run again"
            )

    def _expected_revisions(self, rows: list[Row]) -> dict[bytes, int]:
        """Return the revisions that the guarded keys have if only this import has written them."""
        revisions = {} if self._overwrite else {row.key: 0 for row in rows}
        if continued := _continued_key(rows):
            revisions[continued] = self._last_revision
        return revisions

    def _checked_revisions(self, rows: list[Row]) -> dict[bytes, int]:
        """Return the revisions that the keys must still have when the rows are written."""
        continued = _continued_key(rows)
        stats = self._read_stats(sorted(self._expected_revisions(rows)))
        revisions = {key: stat["mod_rev"] if stat["found"] else 0 for key, stat in stats.items()}
        if continued and revisions[continued] != self._last_revision:
            name = continued.removeprefix(self._prefix)
            raise JobKeysChangedError(self._database, [name], "only a part of the key was copied")
        if names := [
            key.removeprefix(self._prefix)
            for key, revision in revisions.items()
            if revision and not self.has_imported(revision) and key != continued
        ]:
            raise JobKeysChangedError(self._database, names)
        for row in rows:
            if revisions.get(row.key):
                self._check_length(row, stats[row.key])
        return revisions

    def _check_length(self, row: Row, stat: maps.Result) -> None:
        """Refuse a queue that has become shorter at the source since the import began."""
        if not self._is_complete_queue(row.key, stat.get("type"), stat["mod_rev"]):
            return
        length = row.part.length if row.part and row.part.type == stat["type"] else 0
        if loss := describe_loss(stat["length"], length):
            name = row.key.removeprefix(self._prefix)
            raise JobKeysChangedError(self._database, [name], loss, QUEUE_SHRUNK)

    def _read_stats(self, keys: list[bytes]) -> dict[bytes, maps.Result]:
        if not keys:
            return {}
        ops: list[maps.Operation] = [{"op": "stat", "key": key} for key in keys]
        results = self._client.send(RequestSpec("batch", {"ops": ops}, Kind.READ, dict))["results"]
        return dict(zip(keys, results, strict=True))

    def delete_unused_receipts(self, session: Session) -> None:
        """Delete the receipts of batches that neither created nor last wrote an existing key."""
        if not (self.has_jobs or self.is_repeated_import):
            return  # Its few unused receipts are not worth listing a whole cache.
        unused = self._receipts()  # Before the keys, because another import may be adding both.
        for items in self._pages(b""):
            for item in items:
                unused.pop(item.mod_rev, None)
                unused.pop(item.create_rev, None)
        self._client.delete_unchanged(session, ((key, rev) for rev, key in unused.items()))

    def _receipts(self) -> dict[int, bytes]:
        pages = self._client.pages(self._receipt_names.prefix, keys_only=True, snapshot=False)
        return {item.mod_rev: item.key for items in pages for item in items}

    def _pages(self, prefix: bytes) -> Iterator[tuple[Item[bytes], ...]]:
        listed = 0
        for items in self._client.pages(self._prefix + prefix, keys_only=True, snapshot=False):
            yield items
            listed += len(items)
            self._notes.say(f"checked {listed:,} keys in database {self._database}")


def describe_loss(length: int, new_length: int) -> str | None:
    """Describe how a queue would shrink, or return None if it would not."""
    if new_length >= length:
        return None
    return f"{counted(length, 'element')} in the cluster, {new_length:,} at the source"


def _continued_key(rows: list[Row]) -> bytes | None:
    """Return the key of a collection that began in the previous batch."""
    first = rows[0]
    return first.key if first.part and not first.part.is_first else None
