"""Creates the events of watches from the changes in the history.

- The history keeps the record *before* each change. The record after a change is the record before
  the next change of the same key, or the current record. So events are created from the newest
  change back.
- A result never ends within a revision.
- Events depend on the log alone, so a watch can continue at any server. The length of the history
  is a function of the log too (``keyspace``). A server may know enough about earlier changes to
  serve a watch from there (``history.ChangedKeys``).
"""

from collections.abc import Iterable, Sequence
from heapq import nlargest
from itertools import groupby
from typing import Final

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.store.model.records import (
    LARGE_VALUE_BYTES,
    MESSAGE_BATCH,
    Change,
    Record,
    Span,
    prefix_end,
    summarized,
)
from raftcache.store.model.results import Event, Failure, Watch, WatchResult
from raftcache.store.state.keyspace import Keyspace

from .message_batches import changes_in_batch

EVENTS_BYTES_MAX: Final = 1024 * 1024
"""The maximum size of a result; a larger revision gets a result of its own."""

MESSAGES_BYTES_MAX: Final = 8 * 1024 * 1024
"""The same for the watch of all channels. With one large message for each round trip, it would fall
behind their publishers, and lose its subscribers."""

EVENTS_MAX: Final = 20_000
"""After this many events, a result takes no further revision. This bounds its time."""

PREV_BYTES_MAX: Final = 4 * EVENTS_BYTES_MAX
"""If a single revision is larger than this without two large values, previous values are
left out."""

EVENT_OVERHEAD_BYTES: Final = 64
"""The size of an event besides its key and values."""

KINDS: Final = ("set", "set", "delete", "expire", "evict")
"""The event kinds by number. Changes of unknown kind are never shown: see
``Keyspace.raise_version``."""

_AppliedChange = tuple[Change, Record | None]
"""A change, and the record after it."""


class EventFeed:
    """The new and past changes of one state machine."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace

    @property
    def store_rev(self) -> int:
        """The revision of the state."""
        return self._keyspace.store_rev

    @property
    def oldest(self) -> int:
        """The oldest revision from which a watch may begin."""
        return self._keyspace.oldest_rev + 1

    @property
    def compacted_rev(self) -> int:
        """The last revision that was removed from the history on purpose."""
        return self._keyspace.compacted_rev

    @property
    def limits(self) -> tuple[int, int]:
        """How many changes the history keeps, and how many bytes of them."""
        return self._keyspace.history.changes_max, self._keyspace.history.bytes_max

    def follow(self) -> None:
        """Collect all changes from now on for :meth:`take_new_changes`."""
        if self._keyspace.new_changes is None:
            self._keyspace.new_changes = []

    def unfollow(self) -> None:
        """Stop collecting changes."""
        self._keyspace.new_changes = None

    def take_new_changes(self) -> list[Change]:
        """Return the changes since the last call, in order; empty before :meth:`follow`.

        These are complete even if the history is shorter, so a watch misses nothing after a large
        log entry.
        """
        fresh = self._keyspace.new_changes
        if not fresh:
            return []
        self._keyspace.new_changes = []
        return fresh

    def past(self, from_rev: int) -> list[Change] | Failure:
        """Return all changes from ``from_rev`` on, or a failure if the history is shorter."""
        if from_rev < self.oldest:
            return _compacted(from_rev, self.oldest)
        return self._keyspace.history.changes_after(from_rev - 1)

    def has_flushed_after(self, rev: int) -> bool:
        """Return whether there was a large flush after a revision."""
        flushes = self._keyspace.flushed.flushes
        return bool(flushes) and flushes[-1].rev > rev

    def flush_failure(self, watch: Watch, from_rev: int) -> Failure | None:
        """Return a failure if a watch would miss the changes of a large flush or a bulk commit."""
        if not self.has_flushed_after(from_rev - 1):
            return None
        rev = self._keyspace.flushed.last_rev_in(span_of(watch), from_rev - 1)
        return _compacted(from_rev, max(rev + 1, self.oldest)) if rev else None

    def past_of(self, watch: Watch, from_rev: int) -> list[Change] | Failure:
        """Like :meth:`past`, for the keys of a watch, which may reach further back.

        Changes before the history have no previous record. They are enough for a watch without
        previous values, if each is the only one of its key.
        """
        keyspace = self._keyspace
        span = span_of(watch)
        older: list[Change] | None = []
        if from_rev < self.oldest:
            older = keyspace.changed_keys.find(span, from_rev, keyspace.oldest_rev)
        if (
            older is None
            or (older and watch.prev)
            or len({change.key for change in older}) < len(older)
        ):
            return self.past(from_rev)
        newer = keyspace.history.changes_after(max(from_rev, self.oldest) - 1)
        found = older + changes_of(newer, watch.key, is_prefix=watch.is_prefix)
        return found if len(found) <= self.limits[0] else self.past(from_rev)

    def events_for(self, changes: Sequence[Change], watch: Watch) -> WatchResult:
        """Return the events of ``changes`` for a watch, as many as fit in one result.

        Assumes that ``changes`` are in order and include all later ones of the watched keys.
        """
        get = self._keyspace.get
        after_of: dict[bytes, Record | None] = {}
        found: list[_AppliedChange] = []
        for change in reversed(changes_of(changes, watch.key, is_prefix=watch.is_prefix)):
            key = change.key
            after = after_of[key] if key in after_of else get(key)
            found.append((change, after and summarized(after)))
            after_of[key] = change.before
        found.reverse()
        bytes_max = MESSAGES_BYTES_MAX if watch.key == CHANNELS_PREFIX else EVENTS_BYTES_MAX
        return _cut(found, self.store_rev + 1, bytes_max, prev=watch.prev)


def _compacted(from_rev: int, oldest: int) -> Failure:
    return Failure(
        "compacted",
        f"revision {from_rev} is no longer kept, only {oldest} and later: read what you "
        "watch, and go on from its `at_rev` plus 1",
        oldest=oldest,
    )


def span_of(watch: Watch) -> Span:
    """Return the keys of a watch."""
    return Span(watch.key, prefix_end(watch.key) if watch.is_prefix else watch.key + b"\0")


def changes_of(changes: Iterable[Change], key: bytes, *, is_prefix: bool) -> list[Change]:
    """Return the changes of one key, or of the keys with a prefix."""
    if is_prefix:
        return [change for change in changes if change.key.startswith(key)]
    return [change for change in changes if change.key == key]


def _cut(
    found: Iterable[_AppliedChange], next_rev: int, bytes_max: int, *, prev: bool
) -> WatchResult:
    """Create events of whole revisions until the result is full."""
    events: list[Event] = []
    used = 0
    for rev, applied in groupby(found, key=_revision):
        group = list(applied)
        if group[0][0].kind == MESSAGE_BATCH:
            group = changes_in_batch(group[0][1])
        size = sum([_size(change, after, prev=prev) for change, after in group])
        omitted = prev and size > PREV_BYTES_MAX and size - _large_bytes(group) > PREV_BYTES_MAX
        with_prev = prev and not omitted
        if omitted:
            size = sum([_size(change, after, prev=False) for change, after in group])
        if events and (used + size > bytes_max or len(events) >= EVENTS_MAX):
            return WatchResult(events, rev, prev, used)
        used += size
        last = len(group) - 1
        events.extend(
            [
                _event(change, after, prev=with_prev, omitted=omitted, is_last=number == last)
                for number, (change, after) in enumerate(group)
            ]
        )
    return WatchResult(events, next_rev, prev, used)


def _large_bytes(group: list[_AppliedChange]) -> int:
    """Return the size of the two largest of the large values: any one change fits in a result."""
    records = [record for change, after in group for record in (change.before, after) if record]
    sizes = [len(record.value) for record in records if len(record.value) > LARGE_VALUE_BYTES]
    return sum(nlargest(2, sizes))


def _revision(applied: _AppliedChange) -> int:
    return applied[0].rev


def _size(change: Change, after: Record | None, *, prev: bool) -> int:
    size = EVENT_OVERHEAD_BYTES + len(change.key)
    if after is not None:
        size += len(after.value)
    if prev and change.before is not None:
        size += len(change.before.value)
    return size


def _event(
    change: Change, after: Record | None, *, prev: bool, omitted: bool, is_last: bool
) -> Event:
    old = None if change.before is None else change.before.value
    new = None if after is None else after.value
    shown = old if prev and isinstance(old, bytes) else None
    is_omitted = (prev or omitted) and shown is not old
    kind = KINDS[change.kind]
    if new is None or isinstance(new, bytes):
        return Event(kind, change.rev, change.key, new, shown, is_omitted, is_last)
    return Event(
        kind, change.rev, change.key, None, shown, is_omitted, is_last, new.type, new.length
    )
