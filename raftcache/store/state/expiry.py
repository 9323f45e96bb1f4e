"""The index that finds the keys that are due, in the order of their deadlines and then their names.

- Each key with a deadline has one entry, which is a time and the key. The header of its record
  names that time and the run that has the entry.
- New entries go into the open run. When it is full it is stored as two columns, which take 16 bytes
  for an entry. A heap merges the runs.
- Most writes make a deadline later. The entry then stays where it is, and is moved only when its
  time comes. So the time of an entry is never after the deadline of its key.
- Runs and the times of entries differ between servers. Which keys are due does not.
"""

from array import array
from bisect import bisect_left, bisect_right, insort
from heapq import heapify, heappop, heappush, heapreplace
from operator import itemgetter
from typing import Any, Final

import msgspec

from raftcache.common.process.progress import ITEMS_PER_REPORT, report_progress
from raftcache.store.model.records import NEVER, Packed, header_of, with_entry

from .containers import ShardedDict

RUN_ENTRIES: Final = 256
"""With this many entries the open run is full."""
RUN_ENTRIES_MIN: Final = 16
"""The entries of a run that has shrunk to this size are moved, because a run takes memory too."""
AHEAD_MS: Final = 3_000
"""This long before most entries of a run are due, the entries with later deadlines are moved. If
very many had the same time, moving them only then would block the server."""
AHEAD_ENTRIES: Final = 1_024
"""How many entries one call of :meth:`DeadlineIndex.prepare` examines for that."""
_SHRINK_STEP: Final = 64
_RUN_IDS: Final = 2**32
_DEADLINE: Final = 4
"""The position of ``deadline_ms`` in a header."""


class _Run(msgspec.Struct, gc=False):
    """One or more entries in order."""

    times_ms: "array[int]"
    keys: list[bytes]

    def position(self, time_ms: int, key: bytes) -> int:
        """Return how many entries are before the given entry."""
        start = bisect_left(self.times_ms, time_ms)
        return bisect_left(self.keys, key, start, bisect_right(self.times_ms, time_ms, start))


class DeadlineIndex:
    """The entries of the keys of ``records`` that have a deadline.

    No key is due before ``next_ms``, which is :data:`NEVER` or earlier.
    """

    def __init__(self, records: ShardedDict[Packed]) -> None:
        self.next_ms = NEVER
        self._records = records
        self._count = 0
        self._open: list[tuple[int, bytes]] = []
        self._open_id = 0
        self._runs: dict[int, _Run] = {}
        self._heads: list[tuple[int, bytes, int]] = []
        """A heap with the first entry of each run, or one that it had before, and its id."""
        self._unprepared: list[tuple[int, int]] = []
        """A heap with the median time and the id of the runs that were not examined ahead."""
        self._small: list[int] = []
        self._parts: list[list[bytes]] | None = None

    def __len__(self) -> int:
        """Return the number of keys with a deadline."""
        return self._count

    def parts(self) -> list[list[bytes]]:
        """Return all keys, in several lists that must not be changed."""
        if self._parts is None:
            self._parts = [[], *[run.keys for run in self._runs.values()]]
        self._parts[0] = [key for _, key in self._open]
        return self._parts

    def open_run(self) -> int:
        """Return the id of the run that gets the next entries."""
        if len(self._open) >= RUN_ENTRIES:
            times_ms, keys = zip(*self._open, strict=True)
            self._close_run(_Run(array("Q", times_ms), list(keys)))
        return self._open_id

    def _close_run(self, run: _Run) -> None:
        """Store the entries of the open run, and open another run."""
        self._runs[self._open_id] = run
        heappush(self._heads, (run.times_ms[0], run.keys[0], self._open_id))
        heappush(self._unprepared, (run.times_ms[len(run.keys) // 2], self._open_id))
        self._open = []
        self._parts = None
        while self._open_id in self._runs:
            self._open_id = (self._open_id + 1) % _RUN_IDS

    def add(self, time_ms: int, key: bytes) -> int:
        """Add an entry; return the id of its run."""
        run_id = self.open_run()
        insort(self._open, (time_ms, key))
        self._count += 1
        self.next_ms = min(self.next_ms, time_ms)
        return run_id

    def add_all(self, entries: list[tuple[int, bytes]]) -> None:
        """Add entries to the run that :meth:`open_run` has returned last."""
        if entries:
            self._open += entries
            self._open.sort()
            self._count += len(entries)
            self.next_ms = min(self.next_ms, self._open[0][0])

    def add_sorted_keys(self, times_ms: list[int], keys: list[bytes]) -> None:
        """Like :meth:`add_all`. If the keys fill a run, they only have to be sorted by time."""
        if self._open or len(keys) < RUN_ENTRIES:
            self.add_all(list(zip(times_ms, keys, strict=True)))
            return
        in_order = itemgetter(*sorted(range(len(keys)), key=times_ms.__getitem__))
        run = _Run(array("Q", in_order(times_ms)), list(in_order(keys)))
        self._close_run(run)
        self._count += len(keys)
        self.next_ms = min(self.next_ms, run.times_ms[0])

    def remove(self, time_ms: int, key: bytes, run_id: int) -> bytes:
        """Remove an entry. Return its key, which is the object that the other containers have."""
        if run_id == self._open_id:
            return self._pop(run_id, bisect_left(self._open, (time_ms, key)))
        return self._pop(run_id, self._runs[run_id].position(time_ms, key))

    def take_due(self, time_ms: int, count_max: int) -> list[bytes]:
        """Remove the first entries of keys with a deadline up to ``time_ms``; return the keys."""
        keys: list[bytes] = []
        reported = 0
        while (run_id := self._find_due(time_ms)) is not None and len(keys) < count_max:
            keys.append(self._pop(run_id, 0))
            run = self._runs.get(run_id)
            heads = self._heads
            if run is not None and (len(heads) == 1 or run.times_ms[0] <= heads[1][0]):
                keys += self._take_following(run_id, time_ms, count_max - len(keys))
            if len(keys) > reported + ITEMS_PER_REPORT:
                reported = len(keys)
                report_progress()
        return keys

    def prepare(self, time_ms: int) -> bool:
        """Move entries of extended deadlines that are due by ``time_ms``, and some that are soon.

        If ``next_ms`` is then not after ``time_ms``, it is the earliest deadline.

        Returns:
            Whether another call may find more to move.
        """
        unprepared = self._unprepared
        examined = 0
        while unprepared and unprepared[0][0] <= time_ms + AHEAD_MS and examined < AHEAD_ENTRIES:
            run_id = heappop(unprepared)[1]
            for entry_ms, key in self._entries(run_id):
                examined += 1
                if header_of(self._records[key])[_DEADLINE] != entry_ms:
                    self._add_again(self.remove(entry_ms, key, run_id))
        if self.next_ms <= time_ms:
            self._find_due(time_ms)
        return examined >= AHEAD_ENTRIES

    def compact(self) -> None:
        """Free the memory of runs that have few entries left, or none."""
        while self._small:
            run_id = self._small.pop()
            for _ in self._entries(run_id):
                self._add_again(self._pop(run_id, 0))
        runs = self._runs
        if max(len(self._heads), len(self._unprepared)) > 2 * len(runs):
            self._heads = [head for head in self._heads if head[2] in runs]
            self._unprepared = [pair for pair in self._unprepared if pair[1] in runs]
            heapify(self._heads)
            heapify(self._unprepared)

    def free(self, count: int) -> bool:
        """Free about this many entries of an index that is no longer used; True: all are freed."""
        self._parts = None
        while self._runs and count > 0:
            count -= len(self._runs.popitem()[1].keys)
        return not self._runs

    def _entries(self, run_id: int) -> list[tuple[int, bytes]]:
        run = self._runs.get(run_id)
        return [] if run is None else list(zip(run.times_ms, run.keys, strict=True))

    def _find_due(self, time_ms: int) -> int | None:
        """Return the run that begins with the next key that is due by ``time_ms``, or None."""
        while (first := self._first()) is not None:
            self.next_ms, key, run_id = first
            if self.next_ms > time_ms:
                return None
            if header_of(self._records[key])[_DEADLINE] == self.next_ms:
                return run_id
            self._add_again(self._pop(run_id, 0))
        self.next_ms = NEVER
        return None

    def _take_following(self, run_id: int, time_ms: int, count_max: int) -> list[bytes]:
        """Remove the first entries of the heap's first run, while they are the next due ones."""
        run = self._runs[run_id]
        records = self._records
        # The second of a heap is one of the two after the first.
        end: tuple[Any, ...] = min([(time_ms + 1, b""), *self._open[:1], *self._heads[1:3]])
        keys = run.keys[: min(run.position(end[0], end[1]), count_max)]
        for position, key in enumerate(keys):
            if header_of(records[key])[_DEADLINE] != run.times_ms[position]:
                del keys[position:]
                break
        del run.keys[: len(keys)], run.times_ms[: len(keys)]
        self._on_removed(run_id, run, len(keys))
        return keys

    def _first(self) -> tuple[int, bytes, int] | None:
        """Return the first of all entries, and the id of its run."""
        heads = self._heads
        while heads:
            _, key, run_id = heads[0]
            run = self._runs.get(run_id)
            if run is None:
                heappop(heads)
            elif run.keys[0] is key:
                break
            else:
                heapreplace(heads, (run.times_ms[0], run.keys[0], run_id))
        if self._open and (not heads or self._open[0] < heads[0]):
            return *self._open[0], self._open_id
        return heads[0] if heads else None

    def _pop(self, run_id: int, position: int) -> bytes:
        if run_id == self._open_id:
            self._count -= 1
            return self._open.pop(position)[1]
        run = self._runs[run_id]
        del run.times_ms[position]
        key = run.keys.pop(position)
        self._on_removed(run_id, run, 1)
        return key

    def _on_removed(self, run_id: int, run: _Run, count: int) -> None:
        self._count -= count
        left = len(run.keys)
        if not left:
            del self._runs[run_id]
            self._parts = None
        elif left <= RUN_ENTRIES_MIN < left + count:
            self._small.append(run_id)
        elif -left % _SHRINK_STEP < count:
            run.times_ms = run.times_ms[:]  # An array keeps the memory of single removed items.

    def _add_again(self, key: bytes) -> None:
        """Give a key without an entry one at its deadline."""
        packed = self._records[key]
        deadline_ms = header_of(packed)[_DEADLINE]
        self._records[key] = with_entry(packed, deadline_ms, self.add(deadline_ms, key))
