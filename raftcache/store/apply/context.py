"""The context in which commands and queries are executed.

The functions that execute a command (``reads``, ``writes``, ``transactions``,
``exactly_once``) take an :class:`ExecutionContext` and the command. Each of these modules lists
its functions by type of command in ``HANDLERS``; the state machine joins the lists.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import merge
from itertools import filterfalse
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.common.process.progress import with_progress
from raftcache.store.collections.values import Collection, replaced_bytes
from raftcache.store.model.records import (
    DELETE,
    LARGE_VALUE_BYTES,
    SET,
    Record,
    Span,
    Value,
    make_record,
    with_lifetime,
)
from raftcache.store.model.results import Failure
from raftcache.store.state.containers import OrderedKeys
from raftcache.store.state.keyspace import Keyspace
from raftcache.store.state.open_transactions import ALL_PAGES
from raftcache.store.state.pinned_snapshots import PinnedSnapshots
from raftcache.store.state.recent_evictions import RecentEvictions
from raftcache.store.state.served_times import ServedTimes

ITEM_OVERHEAD_BYTES: Final = 64
"""The size of an item in a result, besides its key and value."""
LARGE_VALUES_VERSION: Final = 5
"""The first version of commands whose results have room for a value of any size."""
NAMED_LIMITS_VERSION: Final = 8
REWRITTEN_BYTES_MAX: Final = 64 * 1024 * 1024
"""How many bytes one command may add that it does not contain; part of command version 5."""


class StoreLimits(msgspec.Struct, frozen=True):
    """How much a state machine returns at once, and how much history it keeps.

    Larger limits cost memory and longer pauses.
    """

    page_bytes: int = 1024 * 1024
    """The maximum size of a page of a range; a page has at least one item."""
    reply_bytes: int = 4 * 1024 * 1024
    """The maximum size of the result of one command or query, besides one large value."""
    history_changes: int = 10_000
    """How many past changes can be read, until the log resizes the history."""
    history_bytes: int = 8 * 1024 * 1024
    """The maximum size of the keys and former values that are kept for this."""
    digests: int = 1024
    """For how many applied entries ``digest_at`` knows the digest."""


@dataclass(slots=True)
class AccessStats:
    """Counts reads, expirations and evictions since the process began; not replicated.

    Entries that are applied again after a restart count too.
    """

    hits: int = 0
    misses: int = 0
    expired: int = 0
    evicted: int = 0
    recent_evictions: RecentEvictions = field(default_factory=RecentEvictions)
    counts_logged_reads: bool = True
    """Whether reads within the log count. All servers execute them, so only the leader counts."""
    on_read: Callable[[bytes, Record], None] | None = None
    """Called for each key with a deadline that is read."""
    reports_all_reads: bool = False
    """``on_read`` is called for keys without a deadline too."""


class StagedChanges:
    """The changes of a transaction that is not committed yet, on top of the keyspace."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.time_ms = keyspace.time_ms
        self.oldest_rev = keyspace.oldest_rev
        self._keyspace = keyspace
        self._rev = keyspace.store_rev + 1
        self.records: dict[bytes, Record | None] = {}
        """The new record of each key that differs from the keyspace; None: removed."""
        self._kinds: dict[bytes, int] = {}
        """The kind of the last change of each key. A new deadline alone is no change."""
        self._sorted: tuple[OrderedKeys, OrderedKeys] | None = None
        self._unsorted: list[bytes] = []
        """The keys that have changed since the last range."""
        self._replaced_bytes: dict[bytes, int] = {}
        """The size of the replaced pages of each collection, while large transactions are open."""

    @property
    def store_rev(self) -> int:
        """The revision that the store has after a commit."""
        return self._rev if self._kinds else self._rev - 1

    def get(self, key: bytes) -> Record | None:
        """Return the record of ``key``, or None."""
        return self.records[key] if key in self.records else self._keyspace.get(key)

    def watch_token_of(self, key: bytes) -> int:
        """Return the WATCH token of ``key``, or 0 if it has none or has a staged change."""
        return 0 if key in self.records else self._keyspace.watch_token_of(key)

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
        rev = self._rev
        create_rev = rev if before is None else before.create_rev
        key_version = 1 if before is None else before.key_version + 1
        revisions = rev, create_rev, key_version
        record = make_record(value, revisions, deadline_ms, ttl_ms, session)
        self.records[key] = record
        self._kinds[key] = SET
        self._unsorted.append(key)
        return record

    def count_edit(self, key: bytes, before: Collection, after: Collection) -> None:
        """Stage the effect of :meth:`Keyspace.count_edit`."""
        if self._keyspace.transactions and self._replaced_bytes.get(key) != ALL_PAGES:
            self.count_replaced(key, replaced_bytes(before, after))

    def count_replaced(self, key: bytes, size: int) -> None:
        """Stage the effect of :meth:`Keyspace.count_replaced`."""
        self._replaced_bytes[key] = min(ALL_PAGES, self._replaced_bytes.get(key, 0) + size)

    def remove(self, key: bytes, _before: Record, kind: int = DELETE) -> None:
        """Stage the effect of :meth:`Keyspace.remove`."""
        self.records[key] = None
        self._kinds[key] = kind
        self._unsorted.append(key)

    def remove_all(self, items: list[tuple[bytes, Record]]) -> None:
        """Stage the effect of :meth:`Keyspace.remove_all`."""
        for key, before in items:
            self.remove(key, before)

    def touch(self, key: bytes, before: Record, deadline_ms: int, ttl_ms: int = 0) -> None:
        """Stage the effect of :meth:`Keyspace.touch`."""
        self.records[key] = with_lifetime(before, deadline_ms, ttl_ms, before.session)

    def undo(self, _span: Span, at_rev: int) -> dict[bytes, Record | None]:
        """Return an empty dict, because a transaction reads only the current revision.

        This is the counterpart of :meth:`Keyspace.undo`.
        """
        assert at_rev == self.store_rev, "a transaction reads the present state"
        return {}

    def count(self, span: Span, _differs: object) -> int:
        """Return the number of keys in ``span``."""
        replaced, written = self._ordered()
        return self._keyspace.count(span, {}) - replaced.count_in(span) + written.count_in(span)

    def scan(
        self, span: Span, _differs: object, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, Record]]:
        """Iterate over ``span`` in order. Nothing may change meanwhile."""
        keyspace = self._keyspace
        replaced, written = self._ordered()
        keys = written.keys_in(span, reverse=reverse)
        if keyspace.count(span, {}) > replaced.count_in(span):
            others = filterfalse(self._kinds.__contains__, keyspace.keys_in(span, reverse=reverse))
            keys = iter(merge(keys, others, reverse=reverse))
        for key in keys:
            # Ranges do not see a new deadline alone.
            record = self.records[key] if key in self._kinds else keyspace.get(key)
            assert record is not None, "removed keys are left out"
            yield key, record

    def _ordered(self) -> tuple[OrderedKeys, OrderedKeys]:
        """Return the keys of the keyspace that are changed, and the keys that have a new value.

        With these, the cost of a range hardly depends on the number of changes before it.
        """
        if self._sorted is None:
            self._sorted = OrderedKeys(), OrderedKeys()
        replaced, written = self._sorted
        for key in with_progress(self._unsorted):
            if self._keyspace.has(key) and key not in replaced:
                replaced.add(key)
            written.discard(key)
            if self.records[key] is not None:
                written.add(key)
        self._unsorted.clear()
        return self._sorted

    def commit(self) -> None:
        """Apply the changes to the keyspace."""
        keyspace = self._keyspace
        if self._kinds:
            self._commit_values()
        for key, record in self.records.items():
            if key not in self._kinds:
                before = keyspace.get(key)
                assert record is not None, "a key that only gets a deadline is not removed"
                assert before is not None, "a key that gets a deadline exists"
                keyspace.touch(key, before, record.deadline_ms, record.ttl_ms)
        for key, size in self._replaced_bytes.items():
            keyspace.count_replaced(key, size)

    def _commit_values(self) -> None:
        """Apply the changes that are more than a new deadline, at one revision.

        A key that was created and removed again only leaves a change in the history.
        """
        keyspace = self._keyspace
        keyspace.open_revision()
        for key, kind in with_progress(list(self._kinds.items())):
            before = keyspace.get(key)
            record = self.records[key]
            if record is not None:
                keyspace.place(key, record, before)
            elif before is not None:
                keyspace.remove(key, before, kind)
            else:
                keyspace.record_undone_change(key, kind)
        keyspace.close_revision()


Handler: TypeAlias = Callable[["ExecutionContext", Any], Any]
"""Executes a command or query of one type, and returns its result."""


@dataclass(slots=True)
class ExecutionContext:
    """The state that a command works on, and its remaining budgets, such as bytes of the reply."""

    keyspace: Keyspace
    view: Keyspace | StagedChanges
    """What commands read and change: the keyspace, or the staged changes of a transaction."""
    limits: StoreLimits
    handlers: Mapping[type, Handler]
    stats: AccessStats = field(default_factory=AccessStats)
    reply_budget: int = 0
    """How many bytes the result of the current command may still have."""
    largest_bytes: int = 0
    """The size of the large value in that result that is not counted; 0: there is none."""
    is_query: bool = False
    """Whether the result is for this server's client alone; if not, all servers must agree."""
    delete_budget: int = 0
    """How many keys the current command may still delete by ranges."""
    rewritten_bytes: int = 0
    """How many bytes the current command has added by copies and offsets."""
    long_integers: dict[bytes, int | None] = field(default_factory=dict)
    """The long values that ``incr`` has parsed in this entry, and the results."""
    now_ms: int = 0
    """The cluster time from which the remaining time to live of keys is counted."""
    element_bytes: int = 0
    """The size of the elements of collections in the result of the current command."""
    read_bytes_max: int | None = None
    """A limit for the elements of the current read that replaces the limit of a request."""
    is_in_batch: bool = False
    """Whether the current operation is one of a batch."""
    has_time: Callable[[], bool] | None = None
    """Tells whether the current query may execute another operation; None: it has no limit."""
    pinned_snapshots: PinnedSnapshots = field(default_factory=PinnedSnapshots)
    """The collections that clients of this server read in parts."""
    served_times: ServedTimes | None = None
    """None if the commands are only tried out."""

    def too_large(self, message: str, limit: str) -> Failure:
        """Return a ``too_large`` failure whose message names the exceeded ``limit``.

        Log entries below ``NAMED_LIMITS_VERSION`` get the message without the name. Sessions store
        the messages of results, so a changed message would change the replicated state.
        """
        is_named = self.is_query or self.keyspace.command_version >= NAMED_LIMITS_VERSION
        return Failure("too_large", f"{message} ({limit})" if is_named else message)

    def charge_rewrite(self, size: int) -> bool:
        """Charge ``size`` bytes to the command's budget for copies and writes at an offset.

        Return False, and charge nothing, if they do not fit.
        """
        fits = self.rewritten_bytes + size <= REWRITTEN_BYTES_MAX
        self.rewritten_bytes += size if fits else 0
        return fits

    def fits_reply(self, value: bytes | None) -> bool:
        """Take the size of a value from the reply budget; False: there is not enough left."""
        size = 0 if value is None else len(value)
        if size > LARGE_VALUE_BYTES and self._exempts(size):
            if ITEM_OVERHEAD_BYTES + self.largest_bytes > self.reply_budget:
                return False
            size, self.largest_bytes = self.largest_bytes, size
        elif ITEM_OVERHEAD_BYTES + size > self.reply_budget:
            return False
        self.reply_budget -= ITEM_OVERHEAD_BYTES + size
        return True

    def _exempts(self, size: int) -> bool:
        """Return whether a value is the largest so far, and so is exempt from the reply budget.

        With one exempt value per reply, every stored value can be read, even if ``limits.value``
        was higher when it was written.
        """
        is_known = self.is_query or self.keyspace.command_version >= LARGE_VALUES_VERSION
        return is_known and size > self.largest_bytes


def empty_keyspace(limits: StoreLimits) -> Keyspace:
    """Return an empty keyspace whose history has the size that ``limits`` allow."""
    return Keyspace(history_changes=limits.history_changes, history_bytes=limits.history_bytes)
