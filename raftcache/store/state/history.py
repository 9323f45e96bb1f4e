"""The bounded history: the record of a key before each of the last changes.

- Sets or removals that are applied together are stored as one :class:`ChangeBatch`, which saves
  creating and freeing a :class:`Change` for each. Readers get changes in either case.
- Which changes are dropped depends only on the changes and the two limits, not on how they are
  stored. Whole revisions are dropped.
- Of a collection, the history has only a summary.
- A batch is never modified, because a snapshot in progress may still read it.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, pairwise
from typing import Final, TypeAlias

import msgspec

from raftcache.common.process.progress import report_progress
from raftcache.store.collections.actions import COLLECTION_TYPES
from raftcache.store.model.records import (
    SET,
    Change,
    Packed,
    Record,
    Span,
    Value,
    header_of,
    unpack,
)

DROPPED_BYTES_MAX: Final = 1024 * 1024
"""The size of the dropped changes that a batch may keep in memory."""
CHANGED_KEYS_BYTES_MAX: Final = 8 * 1024 * 1024
"""The memory of :class:`ChangedKeys`. The oldest eighth is dropped when it is used up."""
CHANGED_KEY_BYTES: Final = 64
"""The memory of one of its changes besides the key."""
SEARCHED_CHANGES_MAX: Final = CHANGED_KEYS_BYTES_MAX // CHANGED_KEY_BYTES
"""Further changes are kept only for readers that take them in pages."""
OF_COLLECTION: Final[dict[str, int]] = {
    name: number << 4 for number, name in enumerate(COLLECTION_TYPES, 1)
}
OF_UNKNOWN_TYPE: Final = 0x80
"""Flags that :class:`ChangedKeys` has in the kind of a write, unless it stored a string.

A deletion has the flag of its collection if the removal of the last element has caused it."""
WITHOUT_FLAGS: Final = 0x0F
TIMES_VERSION: Final = 6
"""The first version of commands that keeps the times of revisions."""


class ChangeBatch(msgspec.Struct, frozen=True, gc=False):
    """One or more consecutive changes of one kind."""

    first_rev: int
    keys: tuple[bytes, ...]
    befores: tuple[Packed | None, ...]
    """The previous record of each key."""
    ends: "array[int]"
    """The running total of the sizes of the changes (:func:`change_size`)."""
    kind: int
    shares_rev: bool = False
    """Whether all have the same revision. Otherwise, each has one of its own."""

    @property
    def last_rev(self) -> int:
        """The revision of the last of them."""
        return self.first_rev if self.shares_rev else self.first_rev + len(self.keys) - 1

    def changes(self, start: int = 0) -> list[Change]:
        """Return them as changes, from a position on."""
        revs = revisions_from(self.first_rev, len(self.keys), shared=self.shares_rev)
        rows = zip(revs[start:], self.keys[start:], self.befores[start:], strict=True)
        return [Change(rev, key, _record_of(before), self.kind) for rev, key, before in rows]

    def without_first(self, count: int) -> "ChangeBatch":
        """Return a batch of the changes after the first ones, which are some but not all."""
        ends = array("Q", [end - self.ends[count - 1] for end in self.ends[count:]])
        rev = self.first_rev + count
        return ChangeBatch(rev, self.keys[count:], self.befores[count:], ends, self.kind)


_Step: TypeAlias = Change | ChangeBatch


class History:
    """The last changes, in order, within the limits. The next :meth:`forget` applies new limits."""

    def __init__(self, changes_max: int, bytes_max: int) -> None:
        self.changes_max = changes_max
        self.bytes_max = bytes_max
        self._steps: deque[_Step] = deque()
        self._count = 0
        self.size_bytes = 0
        """The sizes of all changes."""
        self._dropped = 0
        """How many changes of the first step, if that is a batch, are dropped."""
        self._dropped_bytes = 0
        """The size of these."""

    def __len__(self) -> int:
        """Return the number of changes."""
        return self._count

    def append(self, change: Change) -> None:
        """Add a change."""
        self._steps.append(change)
        self._count += 1
        before = change.before
        self.size_bytes += len(change.key) + (0 if before is None else len(before.value))

    def append_batch(self, batch: ChangeBatch) -> None:
        """Add a batch of changes."""
        self._steps.append(batch)
        self._count += len(batch.keys)
        self.size_bytes += batch.ends[-1]

    def forget(self, oldest: int) -> int:
        """Drop the changes up to this revision, and more if the history is too long.

        Returns: the last revision whose changes are dropped, at least ``oldest``.
        """
        steps = self._steps
        while steps:
            step = steps[0]
            if isinstance(step, ChangeBatch):
                dropped = self._count_dropped(step, oldest)
                if dropped == self._dropped:
                    break
                oldest = max(oldest, min(step.first_rev + dropped - 1, step.last_rev))
                self._drop_from(step, dropped)
            elif (
                self._count > self.changes_max
                or self.size_bytes > self.bytes_max
                or step.rev <= oldest
            ):
                steps.popleft()
                self._count -= 1
                before = step.before
                self.size_bytes -= len(step.key) + (0 if before is None else len(before.value))
                oldest = max(oldest, step.rev)
            else:
                break
        return oldest

    def _count_dropped(self, batch: ChangeBatch, oldest: int) -> int:
        """Return how many changes of the first step, a batch, must be dropped in all."""
        too_many = self._count - self.changes_max
        dropped = max(self._dropped, self._dropped + too_many, oldest + 1 - batch.first_rev)
        too_large = self.size_bytes - self.bytes_max
        if too_large > 0:
            dropped = max(dropped, bisect_left(batch.ends, self._dropped_bytes + too_large) + 1)
        return len(batch.keys) if dropped and batch.shares_rev else min(dropped, len(batch.keys))

    def _drop_from(self, batch: ChangeBatch, dropped: int) -> None:
        """Drop changes of the first step, a batch, until ``dropped`` are dropped in all."""
        dropped_bytes = batch.ends[dropped - 1]
        self._count -= dropped - self._dropped
        self.size_bytes -= dropped_bytes - self._dropped_bytes
        if dropped == len(batch.keys):
            self._steps.popleft()
            dropped = dropped_bytes = 0
        elif dropped_bytes > DROPPED_BYTES_MAX:
            self._steps[0] = batch.without_first(dropped)
            dropped = dropped_bytes = 0
        self._dropped, self._dropped_bytes = dropped, dropped_bytes

    def changes(self) -> Iterator[Change]:
        """Return an iterator over the present changes, in order; later ones don't affect it."""
        steps = tuple(self._steps)
        if not self._dropped:
            return chain.from_iterable(map(_changes_of, steps))
        first = steps[0]
        assert isinstance(first, ChangeBatch), "only a batch is dropped in parts"
        rest = map(_changes_of, steps[1:])
        return chain(first.changes(self._dropped), chain.from_iterable(rest))

    def changes_after(self, rev: int) -> list[Change]:
        """Return the changes after revision ``rev``, in order.

        Assumes that none of them is dropped. The cost depends only on their number.
        """
        found: list[list[Change]] = []
        for step in reversed(self._steps):
            if isinstance(step, ChangeBatch):
                if step.last_rev <= rev:
                    break
                found.append(step.changes(max(0, rev + 1 - step.first_rev)))
                report_progress()
            elif step.rev <= rev:
                break
            else:
                found.append([step])
        return list(chain.from_iterable(reversed(found)))

    def undo(self, span: Span, at_rev: int) -> dict[bytes, Record | None]:
        """Return the records at ``at_rev`` of the keys of ``span`` that have changed since.

        Assumes that none of these changes is dropped.
        """
        differs: dict[bytes, Record | None] = {}  # the oldest change wins
        for step in reversed(self._steps):
            if isinstance(step, ChangeBatch):
                if step.last_rev <= at_rev:
                    break
                start = max(0, at_rev + 1 - step.first_rev)
                changed = zip(step.keys[start:], step.befores[start:], strict=True)
                for key, before in reversed([pair for pair in changed if pair[0] in span]):
                    differs[key] = _record_of(before)
            elif step.rev <= at_rev:
                break
            elif step.key in span:
                differs[step.key] = step.before
        return differs

    def free(self, changes_max: int) -> bool:
        """Free about this many changes of a history that is no longer used; True: all are freed."""
        while self._steps and changes_max > 0:
            step = self._steps.popleft()
            changes_max -= len(step.keys) if isinstance(step, ChangeBatch) else 1
        return not self._steps


def revisions_from(first_rev: int, count: int, *, shared: bool) -> Sequence[int]:
    """Return the revision of each of ``count`` consecutive changes."""
    return [first_rev] * count if shared else range(first_rev, first_rev + count)


def type_flag(value: Value) -> int:
    """Return the flag for the write of a value in :class:`ChangedKeys`."""
    return 0 if isinstance(value, bytes) else OF_COLLECTION[value.type]


def change_size(key: bytes, before: Record | None) -> int:
    """Return the size of a change, which the history limits."""
    return len(key) + (0 if before is None else len(before.value))


def packed_change_size(key: bytes, before: Packed | None) -> int:
    """Like :func:`change_size`, for the form of a record in memory."""
    return len(key) + (0 if before is None else len(before) - header_of(before)[-1])


def _record_of(before: Packed | None) -> Record | None:
    return None if before is None else unpack(before)


def _changes_of(step: _Step) -> list[Change]:
    return step.changes() if isinstance(step, ChangeBatch) else [step]


class ChangedKeys:
    """The revision, key and kind of each of the last changes, in order.

    Without values they reach further back than the history. A reader whose revision has left the
    history can go on if these show that it missed nothing. They are not in snapshots and may differ
    between servers, so the result of a command never depends on them.
    """

    def __init__(self) -> None:
        self._revs = array("Q")
        self._keys: list[bytes] = []
        self._kinds = bytearray()
        self._size_bytes = 0
        self._unread_rev = self._extra_bytes = 0

    @property
    def oldest_rev(self) -> int | None:
        """The first revision that is kept."""
        return self._revs[0] if self._revs else None

    def append(self, rev: int, key: bytes, kind: int) -> None:
        """Add a change."""
        self._revs.append(rev)
        self._keys.append(key)
        self._kinds.append(kind)
        self._size_bytes += CHANGED_KEY_BYTES + len(key)

    def append_all(self, revs: Sequence[int], keys: Sequence[bytes], kind: int) -> None:
        """Add changes of one kind."""
        self._revs.extend(revs)
        self._keys += keys
        self._kinds += bytes([kind]) * len(keys)
        self._size_bytes += CHANGED_KEY_BYTES * len(keys) + sum(map(len, keys))

    def keep_unread(self, rev: int, extra_bytes: int) -> None:
        """Allow additional memory for the changes from ``rev`` on."""
        self._unread_rev, self._extra_bytes = rev, extra_bytes

    def trim(self) -> None:
        """Drop whole revisions if they take too much memory. The last revision must be complete."""
        while self._size_bytes > CHANGED_KEYS_BYTES_MAX:
            rev = self._revs[len(self._revs) // 8]
            fits = self._size_bytes <= CHANGED_KEYS_BYTES_MAX + self._extra_bytes
            if fits and rev >= self._unread_rev:
                return
            self.forget(rev)
            report_progress()

    def forget(self, up_to: int) -> None:
        """Drop the changes up to this revision."""
        count = bisect_right(self._revs, up_to)
        self._size_bytes -= CHANGED_KEY_BYTES * count + sum(map(len, self._keys[:count]))
        del self._revs[:count], self._keys[:count], self._kinds[:count]

    def set_after(self, rev: int) -> list[bytes]:
        """Return the keys that were set after a revision, in order, as far as they are kept."""
        first = bisect_right(self._revs, rev)
        changes = zip(self._keys[first:], self._kinds[first:], strict=True)
        return [key for key, kind in changes if kind & WITHOUT_FLAGS == SET]

    def page_end(self, from_rev: int, bytes_max: int) -> int | None:
        """Return the revision after a page of about this size; None if all changes fit in it."""
        first = bisect_left(self._revs, from_rev)
        keys = self._keys[first : first + bytes_max // CHANGED_KEY_BYTES]
        sizes = list(accumulate(CHANGED_KEY_BYTES + len(key) for key in keys))
        last = first + bisect_left(sizes, bytes_max)
        return self._revs[last] + 1 if last < len(self._revs) else None

    def between(self, from_rev: int, to_rev: int) -> Iterator[tuple[int, bytes, int]]:
        """Return the revision, key and flagged kind of the kept changes of these revisions."""
        part = slice(bisect_left(self._revs, from_rev), bisect_right(self._revs, to_rev))
        return zip(self._revs[part], self._keys[part], self._kinds[part], strict=True)

    def find(self, span: Span, from_rev: int, to_rev: int) -> list[Change] | None:
        """Return the changes in ``span`` from one revision to another, without previous records.

        None: not all of these revisions are kept.
        """
        revs = self._revs
        start, end = span.start, span.end
        if not revs or from_rev < revs[0]:
            return None
        first = bisect_left(revs, from_rev)
        if len(revs) - first > SEARCHED_CHANGES_MAX:
            return None
        keys = self._keys[first : bisect_right(revs, to_rev)]
        return [
            Change(revs[position], key, None, self._kinds[position] & WITHOUT_FLAGS)
            for position, key in enumerate(keys, first)
            if start <= key and (end is None or key < end)
        ]


class RevisionTimes:
    """At which cluster time revisions were made, to a second or a sixteenth of their age.

    That gives the age of a job without a time in each record. It is for operators, and in no
    digest. A year needs less than 500 points.
    """

    def __init__(self) -> None:
        self.points: list[tuple[int, int]] = []
        """Revisions in rising order, each with its time, which also stands for the next ones."""
        self.next_ms = 0
        """When the next point is due."""

    def add(self, rev: int, time_ms: int) -> None:
        """Record the time of the next revision, and drop points that have become too close."""
        points = [*(point for point in self.points if point[0] < rev), (rev, time_ms)]
        self.points = kept = points[:1]
        for point, (_, following_ms) in pairwise(points[1:]):
            if following_ms - kept[-1][1] > (time_ms - following_ms) // 16:
                kept.append(point)
        self.load(points[1:][-1:])

    def load(self, points: list[tuple[int, int]]) -> None:
        """Append points."""
        self.points += points
        self.next_ms = self.points[-1][1] + 1_000 if self.points else 0

    def time_of(self, rev: int) -> int | None:
        """Return about when a revision was made; None: before times were kept."""
        position = bisect_right(self.points, rev, key=lambda point: point[0])
        return self.points[position - 1][1] if position else None
