"""The ordered keys with their revisions and deadlines, a digest, and a limited history.

- Every change uses :meth:`Keyspace.put` or :meth:`Keyspace.remove`, takes the next revision, and
  adds the previous record to the history. An older state can therefore be read by undoing later
  changes. Only snapshots are loaded in another way, by :meth:`Keyspace.load` and
  :meth:`Keyspace.load_change`.
- A new deadline (:meth:`Keyspace.touch`) takes no revision, and the history has no deadlines.
- Most entries of a busy log are plain sets. :meth:`Keyspace.put_all` executes many at a time. The
  result is the same, bit for bit, as that of :meth:`Keyspace.put` for each; tests compare them.
- Changes between :meth:`Keyspace.open_revision` and :meth:`Keyspace.close_revision` share one
  revision. The history is shortened by whole revisions, so no page and no watch sees a part of one.
"""

from array import array
from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import accumulate, compress, islice
from typing import Any, Final, Protocol, TypeGuard
from zlib import crc32

from .changed_keys import ChangedKeys
from .commands import Set
from .containers import BUCKET_MASK, SHARED, OrderedKeys, ShardedDict
from .history import ChangeBatch, History, change_size
from .records import (
    DELETE,
    MASK,
    NEVER,
    SET,
    UNKNOWN_KIND,
    Change,
    ExpiringRecord,
    Record,
    Span,
    make_record,
    memory_costs,
    record_digest,
    state_digest,
    version_digest,
    with_lifetime,
)
from .results import SetResult, SingleResult
from .sessions import Sessions

CHANGE_KINDS_VERSION: Final = 3
"""The first version of commands whose history has the kind of each change."""

SEVERAL: Final = 4
"""From this number of plain sets on it is faster than setting keys one by one."""
_SETS: Final = {Set}
_EVICTION_COSTS: Final = memory_costs(3)
"""The formula of all versions that evict."""


class ChangeObserver(Protocol):
    """Is told about replaced records: a snapshot in progress."""

    def on_change(self, key: bytes, before: Record) -> None:
        """``before`` is replaced or removed at the next revision."""

    def on_touch(self, key: bytes, before: Record) -> None:
        """``before`` gets another deadline, and keeps its revision."""


class Keyspace:
    """An ordered map from keys to records, with revisions.

    ``store_rev`` rises by 1 with each change, except those that share a revision. ``oldest_rev`` is
    the oldest revision that can still be read. ``time_ms`` is the cluster time of the last entry
    with a time stamp; ``command_version`` is the version of the cluster. ``next_deadline_ms`` is
    the earliest deadline of any key, or :data:`NEVER`.
    """

    def __init__(self, *, history_changes: int, history_bytes: int) -> None:
        self.store_rev = 0
        self.oldest_rev = 0
        self.time_ms = 0
        self.command_version = 1
        self.next_deadline_ms = NEVER
        self._records: ShardedDict[Record] = ShardedDict()
        self._ordered = OrderedKeys()
        self._deadlines = OrderedKeys()
        """Pairs of deadline and key, for keys with a deadline."""
        self._payload_bytes = 0
        """The total length of all keys and values."""
        self._costs = memory_costs(1)
        self.bound_bytes = self.volatile_bytes = 0
        """The memory of the records that are bound to a session, and of the others that expire."""
        self._digest_sum = 0
        self._history = History(history_changes, history_bytes)
        self.history_limits = (history_changes, history_bytes)
        self.changed_keys = ChangedKeys()
        self.compacted_rev = 0
        """The revision up to which the history was removed on purpose, and not for its size."""
        self.history_size: tuple[int, int] | None = None
        """The changes and bytes that :meth:`resize_history` has set; None: it was not called."""
        self._open_rev = 0
        """The revision that the present changes share; 0: each takes its own."""
        self._watcher: ChangeObserver | None = None
        self.new_changes: list[Change] | None = None
        """Collects every change for watches; None: there are none."""
        self.sessions = Sessions()
        self.get = self._records.get

    def __len__(self) -> int:
        """Return the number of keys."""
        return len(self._ordered)

    @property
    def data_bytes(self) -> int:
        """The memory of all records, by the formula of the cluster's version."""
        costs = self._costs
        records = costs.record_bytes * len(self._ordered)
        deadlines = costs.deadline_bytes * len(self._deadlines)
        return self._payload_bytes + records + deadlines + self.sessions.keys_bytes

    @property
    def payload_bytes(self) -> int:
        """The total length of all keys and values."""
        return self._payload_bytes

    @property
    def history_use(self) -> tuple[int, int]:
        """The number of changes in the history, and their size."""
        return len(self._history), self._history.size_bytes

    def record_bytes(self, key: bytes, value_bytes: int, *, timed: bool) -> int:
        """Return the memory of a record with a value of this length; ``timed``: with a deadline."""
        costs = self._costs
        deadline_bytes = costs.deadline_bytes if timed else 0
        return costs.record_bytes + len(key) + value_bytes + deadline_bytes

    def keys_at(self, position: int, count: int, *, timed: bool) -> list[bytes]:
        """Return up to ``count`` keys from a position; if ``timed``, of those with a deadline."""
        keys = self._deadlines if timed else self._ordered
        found = [keys[position]] if count == 1 else keys[position : position + count]
        return [key for _, key in found] if timed else found

    def count_keys(self, *, timed: bool) -> int:
        """Return the number of keys, or, if ``timed``, of those with a deadline."""
        return len(self._deadlines) if timed else len(self._ordered)

    def digest(self) -> int:
        """Return 64 bits that are equal for equal states and, except by chance, only for these."""
        digest_sum = self._digest_sum + self.sessions.digest()
        return state_digest(digest_sum, self.store_rev, self.time_ms)

    def raise_version(self, version: int) -> None:
        """Record that all members can read entries and snapshots up to ``version``.

        The history before version 3 lacks the kind of each change. A server that received it in a
        snapshot would know less than the others, so all servers forget it with that version.
        """
        assert version >= self.command_version, "a cluster's version never falls"
        if self.command_version < CHANGE_KINDS_VERSION <= version:
            self.forget(self.store_rev)
        share = version_digest(version) - version_digest(self.command_version)
        self._digest_sum = (self._digest_sum + share) & MASK
        self.command_version = version
        self._costs = memory_costs(version)

    def open_revision(self) -> None:
        """Let all changes until :meth:`close_revision` share the next revision.

        None of them may change a key twice.
        """
        assert not self._open_rev, "one revision is open at a time"
        self._open_rev = self.store_rev + 1

    def close_revision(self) -> None:
        """Let each change take its own revision again."""
        self._open_rev = 0
        self.forget()

    def put(
        self,
        key: bytes,
        value: bytes,
        before: Record | None,
        deadline_ms: int = 0,
        *,
        ttl_ms: int = 0,
        session: int = 0,
    ) -> Record:
        """Store ``value`` under ``key``, whose record is ``before``, at the next revision.

        The last three parameters are those of :class:`Record`.
        """
        rev = self._open_rev or self.store_rev + 1
        if before is None:
            create_rev, key_version = rev, 1
        else:
            create_rev, key_version = before.create_rev, before.key_version + 1
        if deadline_ms or ttl_ms or session:
            revisions = rev, create_rev, key_version
            record = make_record(value, revisions, deadline_ms, ttl_ms, session)
        else:
            record = Record(value, rev, create_rev, key_version)
        self.place(key, record, before)
        return record

    @property
    def has_revision_per_change(self) -> bool:
        """Whether each change takes a revision of its own."""
        return not self._open_rev

    def put_all(self, commands: Sequence[Set]) -> list[SingleResult]:
        """Store the values of sets without conditions, each at a revision of its own.

        The commands must be plain (:func:`are_plain`), and :attr:`has_revision_per_change` true.
        """
        first_rev = self.store_rev + 1
        keys = [command.key for command in commands]
        befores, records = self._place_all(commands)
        created = [before is None for before in befores]
        had = [before for before in befores if before is not None]
        self.store_rev += len(keys)
        if any(created):
            new_keys = [*compress(keys, created)]
            self._ordered.add_new(new_keys)
            self._payload_bytes += sum(map(len, new_keys))
        digest_sum = sum(map(record_digest, keys, records))
        digest_sum -= sum(map(record_digest, compress(keys, befores), had))
        self._digest_sum = (self._digest_sum + digest_sum) & MASK
        self._payload_bytes += sum([len(record.value) for record in records])
        self._payload_bytes -= sum([len(before.value) for before in had])
        if self._watcher is not None:
            for key, before in zip(compress(keys, befores), had, strict=True):
                self._watcher.on_change(key, before)
        if ExpiringRecord in {*map(type, had)}:
            for key, before in zip(compress(keys, befores), had, strict=True):
                self._clear_lifetime(key, before)
        sizes = map(change_size, keys, befores) if had else map(len, keys)
        ends = array("Q", accumulate(sizes))
        batch = ChangeBatch(first_rev, tuple(keys), tuple(befores), ends)
        self._history.append_batch(batch)
        self.changed_keys.append_sets(first_rev, keys)
        if self.new_changes is not None:
            self.new_changes.extend(batch.changes())
        self.forget()
        return [*map(SetResult, range(first_rev, self.store_rev + 1), created)]

    def _place_all(self, commands: Sequence[Set]) -> tuple[list[Record | None], list[Record]]:
        """Store a record under each key; return the previous and the new records."""
        dicts = self._records.dicts
        befores: list[Record | None] = []
        records: list[Record] = []
        rev = self.store_rev
        for command in commands:
            rev += 1
            key = command.key
            bucket = dicts[crc32(key[SHARED]) & BUCKET_MASK]
            before = bucket.get(key)
            if before is None:
                record = Record(command.value, rev, rev, 1)
            else:
                record = Record(command.value, rev, before.create_rev, before.key_version + 1)
            bucket[key] = record
            befores.append(before)
            records.append(record)
        return befores, records

    def place(self, key: bytes, record: Record, before: Record | None) -> None:
        """Store a record of the next revision under ``key``, whose record is ``before``."""
        if before is None:
            self._ordered.add(key)
            self._payload_bytes += len(key) + len(record.value)
            digest_sum = self._digest_sum
        else:
            self._payload_bytes += len(record.value) - len(before.value)
            digest_sum = self._digest_sum - record_digest(key, before)
            self._clear_lifetime(key, before)
        if record.deadline_ms:
            self._move_deadline(key, 0, record.deadline_ms)
        if record.session:
            self.sessions.bind(record.session, key)
        if record.deadline_ms or record.session:
            self._count_lifetime(key, record, 1)
        self._digest_sum = (digest_sum + record_digest(key, record)) & MASK
        self._records[key] = record
        self._record_change(record.mod_rev, key, before, SET)

    def remove(self, key: bytes, before: Record, kind: int = DELETE) -> None:
        """Remove ``key``, whose record is ``before``, at the next revision."""
        del self._records[key]
        self._ordered.remove(key)
        self._payload_bytes -= len(key) + len(before.value)
        self._digest_sum = (self._digest_sum - record_digest(key, before)) & MASK
        self._clear_lifetime(key, before)
        self._record_change(self._open_rev or self.store_rev + 1, key, before, kind)

    def remove_all(self, items: list[tuple[bytes, Record]]) -> None:
        """Remove ``items``, which are keys with their records, at the next revision."""
        self.open_revision()
        for key, before in items:
            self.remove(key, before)
        self.close_revision()

    def record_undone_change(self, key: bytes, kind: int) -> None:
        """Record a change of the next revision that was undone within it.

        ``key`` does not exist.
        """
        self._record_change(self._open_rev or self.store_rev + 1, key, None, kind)

    def touch(self, key: bytes, before: Record, deadline_ms: int, ttl_ms: int = 0) -> None:
        """Change the deadline of ``key``, whose record is ``before`` (0: none), and nothing else.

        ``ttl_ms`` is how far reads extend it from now on; 0: they don't.
        """
        if self._watcher is not None:
            self._watcher.on_touch(key, before)
        self._move_deadline(key, before.deadline_ms, deadline_ms)
        record = with_lifetime(before, deadline_ms, ttl_ms, before.session)
        self._count_lifetime(key, before, -1)
        self._count_lifetime(key, record, 1)
        change = record_digest(key, record) - record_digest(key, before)
        self._digest_sum = (self._digest_sum + change) & MASK
        self._records[key] = record

    def due(self, count_max: int) -> list[bytes]:
        """Return the keys with a deadline up to ``time_ms``, the earliest first."""
        # A pair is less than (t,) exactly if its deadline is earlier than t.
        found = self._deadlines.irange(None, (self.time_ms + 1,), (True, False))
        return [key for _, key in islice(found, count_max)]

    def _move_deadline(self, key: bytes, before_ms: int, deadline_ms: int) -> None:
        """Update the sorted deadlines of a key; 0 stands for none."""
        deadlines = self._deadlines
        if before_ms:
            deadlines.remove((before_ms, key))
        if deadline_ms:
            deadlines.add((deadline_ms, key))
        self.next_deadline_ms = deadlines[0][0] if len(deadlines) else NEVER

    def _clear_lifetime(self, key: bytes, before: Record) -> None:
        if before.deadline_ms:
            self._move_deadline(key, before.deadline_ms, 0)
        if before.session:
            self.sessions.unbind(before.session, key)
        if before.deadline_ms or before.session:
            self._count_lifetime(key, before, -1)

    def _count_lifetime(self, key: bytes, record: Record, sign: int) -> None:
        """Add a record to ``bound_bytes`` or ``volatile_bytes``, or subtract it."""
        size = _EVICTION_COSTS.record_bytes + len(key) + len(record.value)
        if record.deadline_ms:
            size += _EVICTION_COSTS.deadline_bytes
        if record.session:
            self.bound_bytes += sign * size
        elif record.deadline_ms:
            self.volatile_bytes += sign * size

    def _record_change(self, rev: int, key: bytes, before: Record | None, kind: int) -> None:
        if self._watcher is not None and before is not None:
            self._watcher.on_change(key, before)
        self.store_rev = rev
        change = Change(rev, key, before, kind)
        self._history.append(change)
        self.changed_keys.append(rev, key, kind)
        if self.new_changes is not None:
            self.new_changes.append(change)
        if not self._open_rev:
            self.oldest_rev = self._history.forget(self.oldest_rev)

    def resize_history(self, changes: int, size_bytes: int) -> None:
        """Keep up to so many changes, and so many bytes of them."""
        self.history_size = self.history_limits = (changes, size_bytes)
        self._history.resize(changes, size_bytes)
        self.forget()

    def forget(self, up_to: int = 0) -> None:
        """Remove the history up to this revision, and whole revisions more if it is too long."""
        if up_to > self.compacted_rev:
            self.compacted_rev = up_to
            self.changed_keys.forget(up_to)
        self.oldest_rev = self._history.forget(max(self.oldest_rev, up_to))

    def undo(self, span: Span, at_rev: int) -> dict[bytes, Record | None]:
        """Return the records in ``span`` that differ between revision ``at_rev`` and now.

        A key that did not exist then has None.
        """
        assert self.oldest_rev <= at_rev <= self.store_rev, "the moment is within the history"
        return self._history.undo(span, at_rev)

    def count(self, span: Span, differs: dict[bytes, Record | None]) -> int:
        """Return the number of keys in ``span``, with the differences of :meth:`undo` applied."""
        if span.end is not None and span.end <= span.start:
            return 0
        ordered = self._ordered
        stop = len(ordered) if span.end is None else ordered.bisect_left(span.end)
        now: int = stop - ordered.bisect_left(span.start)
        for key, record in differs.items():
            now += (record is not None) - (key in self._records)
        return now

    def scan(
        self, span: Span, differs: dict[bytes, Record | None]
    ) -> Iterator[tuple[bytes, Record]]:
        """Iterate over ``span`` in order, with the differences of :meth:`undo` applied.

        Nothing may change meanwhile.
        """
        if span.end is not None and span.end <= span.start:
            return
        records = self._records
        keys: Iterator[bytes] = self._ordered.irange(span.start, span.end, (True, False))
        if not differs:
            for key in keys:
                yield key, records[key]
            return
        gone_since = sorted(key for key in differs if key not in records)
        for key in merge(keys, gone_since):
            record = differs[key] if key in differs else records[key]
            if record is not None:
                yield key, record

    def read_after(self, cursor: bytes | None, count: int) -> tuple[list[bytes], list[Record]]:
        """Return the next ``count`` keys after ``cursor`` and their records; fewer at the end.

        ``cursor`` None: from the first key.
        """
        keys = [*islice(self._ordered.irange(cursor, None, (False, True)), count)]
        return keys, self._records.get_all(keys)

    def history(self) -> Iterator[Change]:
        """Return an iterator over the present history since ``oldest_rev``."""
        return self._history.changes()

    def changes_after(self, rev: int) -> list[Change]:
        """Return the changes after revision ``rev``, in order; it is not before ``oldest_rev``.

        The cost depends only on their number.
        """
        return self._history.changes_after(rev)

    def watch(self, watcher: ChangeObserver | None) -> None:
        """Call ``watcher`` for every record that is replaced or removed from now on.

        None: nothing.
        """
        assert watcher is None or self._watcher is None, "one snapshot is taken at a time"
        self._watcher = watcher

    def load(self, keys: list[bytes], records: list[Record], *, timed: bool = False) -> None:
        """Append ``records`` after all present keys, without a new revision.

        The keys must be sorted, distinct, and greater than all present ones. If not ``timed``, none
        of them may have a deadline or be bound.
        """
        self._ordered.append_sorted(keys)
        self._records.put_all(keys, records)
        self._digest_sum = (self._digest_sum + sum(map(record_digest, keys, records))) & MASK
        self._payload_bytes += sum(map(len, keys)) + sum([len(r.value) for r in records])
        if timed:
            pairs = list(zip(keys, records, strict=True))
            self._deadlines.update([(r.deadline_ms, key) for key, r in pairs if r.deadline_ms])
            self.next_deadline_ms = self._deadlines[0][0] if len(self._deadlines) else NEVER
            for key, record in pairs:
                self._count_lifetime(key, record, 1)
                if record.session:
                    self.sessions.bind(record.session, key)

    def load_change(
        self, key: bytes, before: Record | None, rev: int | None = None, kind: int = UNKNOWN_KIND
    ) -> None:
        """Add a change to the history whose effect is present already.

        ``rev`` None: the next revision.

        Call :meth:`close_revision` after the last change of a revision.
        """
        self._open_rev = self.store_rev + 1 if rev is None else rev
        if self._open_rev != self.store_rev:
            self.forget()
        self._record_change(self._open_rev, key, before, kind)

    def free(self, keys_max: int) -> bool:
        """Free about ``keys_max`` keys of a state that is not used any more.

        Return whether it is empty.

        Freeing a million records at once takes a tenth of a second.
        """
        records_gone = self._records.free(keys_max)
        # A session may hold hundreds of replies.
        sessions_gone = self.sessions.free(1 + keys_max // 100)
        history_gone = self._history.free(keys_max)
        self._ordered.drop_greatest(keys_max)
        self._deadlines.drop_greatest(keys_max)
        return (
            records_gone
            and sessions_gone
            and history_gone
            and not (len(self._ordered) or len(self._deadlines))
        )


def are_plain(ops: Sequence[Any]) -> TypeGuard[Sequence[Set]]:
    """Return whether these are several sets without conditions or requested values."""
    if len(ops) < SEVERAL or {*map(type, ops)} != _SETS:
        return False
    special = [op for op in ops if op.prev or op.if_mod_rev is not None or op.if_value is not None]
    return not special
