"""Stages the changes of a group, so that they can be discarded if it exceeds a limit.

Staging also saves work if a group changes a key repeatedly, because only its last record is stored.
Unlike the changes of a ``txn``, each change keeps a revision of its own. After a commit, the
records, the history and the events of watches are the same as if nothing had been staged.
"""

from raftcache.common.process.progress import with_progress
from raftcache.store.model.records import DELETE, SET, Change, Record, Value, summarized
from raftcache.store.state.history import type_flag
from raftcache.store.state.keyspace import Keyspace

from .context import StagedChanges


class StagedRevisions(StagedChanges):
    """Uncommitted changes with consecutive revisions, on top of the keyspace."""

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self._changes: list[Change] = []
        self._touched: list[tuple[bytes, Record]] = []
        """The records whose deadline was changed before their key was first set or deleted."""

    @property
    def store_rev(self) -> int:
        """The revision that the store has after a commit."""
        return self._rev - 1

    def put(
        self,
        key: bytes,
        value: Value,
        before: Record | None,
        deadline_ms: int = 0,
        *,
        ttl_ms: int = 0,
        session: int = 0,
    ) -> Record:
        """Stage the effect of :meth:`Keyspace.put`."""
        self._add_change(key, before, SET | type_flag(value))
        record = super().put(key, value, before, deadline_ms, ttl_ms=ttl_ms, session=session)
        self._rev += 1
        return record

    def remove(self, key: bytes, before: Record, kind: int = DELETE) -> None:
        """Stage the effect of :meth:`Keyspace.remove`."""
        self._add_change(key, before, kind)
        super().remove(key, before, kind)
        self._rev += 1

    def remove_all(self, items: list[tuple[bytes, Record]]) -> None:
        """Stage the effect of :meth:`Keyspace.remove_all`."""
        for key, before in items:
            self._add_change(key, before, DELETE)
            super().remove(key, before)
        self._rev += 1

    def _add_change(self, key: bytes, before: Record | None, kind: int) -> None:
        if key in self._kinds:  # Intermediate trees of a collection would fill the memory.
            before = before and summarized(before)
        elif before is not None and key in self.records:
            self._touched.append((key, before))
        self._changes.append(Change(self._rev, key, before, kind))

    def _commit_values(self) -> None:
        keyspace = self._keyspace
        # The history has the new deadline, but a snapshot in progress needs the original record.
        for key, touched in with_progress(self._touched):
            original = keyspace.get(key)
            assert original is not None, "a key that gets a deadline exists"
            keyspace.touch(key, original, touched.deadline_ms, touched.ttl_ms)
        keyspace.place_all({key: self.records[key] for key in self._kinds}, self._changes)
