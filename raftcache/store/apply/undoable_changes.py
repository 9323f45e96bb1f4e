"""The staged changes of a dry run, which can discard a nested group that exceeds a limit."""

from raftcache.store.model.records import DELETE, Record, Value
from raftcache.store.state.keyspace import Keyspace

from .context import StagedChanges


class UndoableChanges(StagedChanges):
    """Staged changes with one savepoint."""

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self._replaced: dict[bytes, Record | None] = {}
        """For each key that has changed since the savepoint, its record at the savepoint."""
        self._counts = (0, 0)
        """The lengths of ``records`` and ``_kinds`` at the savepoint."""

    def set_savepoint(self) -> None:
        """Save the current state, so that :meth:`roll_back` can return to it."""
        self._replaced = {}
        self._counts = len(self.records), len(self._kinds)

    def roll_back(self) -> None:
        """Discard the changes since the savepoint."""
        self.records.update(self._replaced)
        record_count, kind_count = self._counts
        while len(self.records) > record_count:
            self.records.popitem()
        while len(self._kinds) > kind_count:
            self._kinds.popitem()
        self._sorted = None
        self._unsorted = list(self._kinds)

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
        self._replaced.setdefault(key, before)
        return super().put(key, value, before, deadline_ms, ttl_ms=ttl_ms, session=session)

    def remove(self, key: bytes, before: Record, kind: int = DELETE) -> None:
        """Stage the effect of :meth:`Keyspace.remove`."""
        self._replaced.setdefault(key, before)
        super().remove(key, before, kind)

    def touch(self, key: bytes, before: Record, deadline_ms: int, ttl_ms: int = 0) -> None:
        """Stage the effect of :meth:`Keyspace.touch`."""
        self._replaced.setdefault(key, before)
        super().touch(key, before, deadline_ms, ttl_ms)
