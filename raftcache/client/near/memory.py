"""The entries of a near cache, and the rules for when they may be read. No I/O.

All entries show one revision of the store: the one up to which the watch has been applied. They may
be read while both of these hold:

- The watch has passed the revision of a linearizable read that was sent less than ``max_age`` ago.
  Silence proves nothing, because a follower that is cut off reports no events either.
- The watch has passed every change that the cluster has shown to a caller.
"""

# ruff: noqa: SLF001 - `_atomic` is a part of the class

import itertools
import math
from _thread import RLock
from collections import OrderedDict
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Concatenate, Final, ParamSpec, TypeVar

import msgspec

from raftcache.client.finalization import unless_finalizing
from raftcache.client.forks import marker
from raftcache.client.requests import maps
from raftcache.client.requests.clock import since_boot_s

P = ParamSpec("P")
T = TypeVar("T")

ENTRY_BYTES: Final = 400
"""The memory of an entry besides its key and value."""
ROUND_S: Final = 0.1
"""How often the keys that were read from memory are reported to the cluster."""
IDLE_S: Final = 1.0
"""After this long without a read, only the watch continues."""
REPORT_BYTES_PER_S: Final = 1024 * 1024
"""A report is a read, whose reply has the value. Only reports that are due may exceed this."""
REPORT_BYTES_MIN: Final = 1024
"""What the report of a smaller entry counts as."""


class NearCacheStats(msgspec.Struct, frozen=True):
    """The statistics of a near cache in this process."""

    hits: int
    """Reads that were answered from memory."""
    misses: int
    """Reads that asked the cluster."""
    entries: int
    """Keys in memory, including keys that are known to be missing."""
    size_bytes: int
    """The size of the entries, as counted against ``max_bytes``."""
    evictions: int
    """Entries that were removed to stay within the limits."""
    resets: int
    """How often the near cache has emptied itself, because it could not tell which keys changed.

    This happens if it falls too far behind the cluster, or if a new cluster replaces the old one.
    """


class Entry(msgspec.Struct, gc=False, eq=False):
    """A key in memory. It exists before its first read is sent, so that it misses no event."""

    size_bytes: int
    value: bytes | None = None
    """None: the key is missing."""
    until: float = -math.inf
    """From then on, a read asks the cluster."""
    expires: float = math.inf
    """The earliest end of its time to live."""
    report_by: float = math.inf
    """From then on, the report of a read is due, because the time to live may be sliding."""
    event_rev: int = 0
    """The revision of its last event."""
    was_read: bool = False
    """Whether the entry was read since it was last considered for eviction."""


class Position(msgspec.Struct, frozen=True):
    """Where the watch was when a request was sent."""

    epoch: int
    rev: int | None
    sent: float


class Read(msgspec.Struct, frozen=True):
    """A linearizable read that has not been completed."""

    position: Position
    keys: Sequence[bytes]
    entries: list[Entry | None]
    for_caller: bool


def _atomic(method: Callable[Concatenate["Memory", P], T]) -> Callable[Concatenate["Memory", P], T]:
    """Run a method under the lock, while no entry is read without it.

    A signal handler can end the method anywhere, or call another one meanwhile. Then the entries
    may be inconsistent, and are removed.
    """

    @wraps(method)
    def change(self: "Memory", /, *args: P.args, **kwargs: P.kwargs) -> T:
        with unless_finalizing(self._lock):
            self._open_until = -math.inf
            if self._is_changing:
                self._clear()
            self._is_changing = True
            result = method(self, *args, **kwargs)
            if not self._is_changing:
                self._clear()
            self._is_changing = False
            if self._is_awake:
                self._open_until = self._readable_until()
            return result

    return change


class Memory:
    """The state of a near cache in one process. Any thread can call its methods."""

    def __init__(
        self,
        prefix: bytes,
        max_age: float,
        max_entries: int,
        max_bytes: int,
        clock: Callable[[], float] = since_boot_s,
    ) -> None:
        self.prefix = prefix
        self.max_age = max_age
        self.max_entries = max_entries
        self._max_bytes = max_bytes
        self.clock = clock
        self.round_began = -math.inf
        """When the background thread has last worked for this near cache. Only that thread uses
        this."""
        self._same_process = marker()
        self._lock = RLock()
        self._is_changing = False
        self._entries: OrderedDict[bytes, Entry] = OrderedDict()
        self._unreported: dict[bytes, None] = {}
        """The keys that were read from memory, which the cluster does not know."""
        self._size_bytes = 0
        self._misses = 0
        self._evictions = 0
        self._resets = 0
        self._count_hit = itertools.count(1).__next__
        """Unlike ``+=``, this is atomic without a lock and without the GIL."""
        self._hit_readings = 0
        self._epoch = 0
        """Rises when all entries are removed. Replies to earlier requests are ignored."""
        self._cluster_id: str | None = None
        self._rev: int | None = None
        """The revision that the entries show. None: the watch has not begun."""
        self._shown_rev = 0
        """The last change that the cluster has shown to a caller."""
        self._current_at = -math.inf
        """The last moment as of which the entries are known to be current."""
        self._doubted_at = -math.inf
        """A read that was sent until then proves nothing."""
        self._open_until = -math.inf
        """Until then, :meth:`hit` may return entries."""
        self._is_awake = False
        """Whether the background thread renews the proof and reports reads."""
        self._idle_at = -math.inf
        self._seen_reads = 0
        self._reported_until = -math.inf
        """The reports so far have used their share of the time until then."""

    @property
    def is_locked_by_caller(self) -> bool:
        """Whether a signal handler or a destructor has interrupted a method in this thread."""
        return bool(self._lock._is_owned())  # type: ignore[attr-defined]

    def hit(self, key: bytes) -> Entry | None:
        """Return an entry that may be read, without the lock. None: try :meth:`look_up`."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        now = self.clock()
        # In this order: an entry that was removed before the first comparison fails the second.
        if now < self._open_until and now < entry.until and self._same_process[0]:
            entry.was_read = True
            self._unreported[key] = None
            self._count_hit()
            return entry
        return None

    @_atomic
    def look_up(self, key: bytes, wake: Callable[[], None]) -> Entry | None:
        """Return an entry that may be read. None: the caller has to ask the cluster."""
        entry = self._entries.get(key)
        if entry is None or self.clock() >= min(self._readable_until(), entry.until):
            return None
        entry.was_read = True
        self._unreported[key] = None
        self._count_hit()
        self._wake(wake)
        return entry

    @_atomic
    def wake(self, wake: Callable[[], None]) -> None:
        """Call ``wake`` to start the background work, unless it is running."""
        self._wake(wake)

    @_atomic
    def drop(self, key: bytes) -> None:
        """Remove a key that may have been written. Reads that were sent before do not store it."""
        self._remove(key)

    @_atomic
    def doubt(self) -> None:
        """Require a new proof, because any key may have been written."""
        self._current_at = -math.inf
        self._doubted_at = self.clock()

    @_atomic
    def stop(self) -> None:
        """Remove all entries, because the background work has ended."""
        self._clear()
        self._unreported.clear()
        self._is_awake = False

    @_atomic
    def stats(self) -> NearCacheStats:
        """Return the statistics."""
        sizes = len(self._entries), self._size_bytes
        return NearCacheStats(self._hits(), self._misses, *sizes, self._evictions, self._resets)

    @_atomic
    def position(self) -> Position:
        """Return the position of the watch, for its next request."""
        return Position(self._epoch, self._rev, self.clock())

    @_atomic
    def apply(self, position: Position, reply: maps.Result) -> None:
        """Apply the reply to a request of the watch. Several requests may overlap."""
        if position.epoch != self._epoch:
            return
        if self._rev is None:
            self._cluster_id, self._rev = reply.get("cluster_id"), reply["next_rev"] - 1
        elif position.rev is not None:
            if reply.get("cluster_id") != self._cluster_id:
                self._reset()
                return
            for event in reply["events"]:
                if event["rev"] > self._rev:
                    self._apply(event)
            self._rev = max(self._rev, reply["next_rev"] - 1)

    @_atomic
    def lose_history(self, position: Position) -> None:
        """Begin anew, because the cluster no longer has the changes after this position."""
        if (position.epoch, position.rev) == (self._epoch, self._rev):
            self._reset()

    @_atomic
    def begin_read(self, keys: Sequence[bytes], *, for_caller: bool) -> Read:
        """Prepare a read of the cluster. Only a read for a caller adds keys."""
        for key in keys:
            self._unreported.pop(key, None)
            if for_caller and key not in self._entries:
                self._entries[key] = Entry(0)
                self._resize(key, self._entries[key], None)
        entries = [self._entries.get(key) for key in keys]
        if not for_caller:  # the first read of an entry may be waiting for a queued write
            entries = [
                entry if entry and (entry.value or entry.until > 0) else None for entry in entries
            ]
        return Read(Position(self._epoch, self._rev, self.clock()), keys, entries, for_caller)

    @_atomic
    def count_miss(self) -> None:
        """Count a read that asks the cluster."""
        self._misses += 1

    @_atomic
    def needs_watch(self, read: Read, rev: int, results: Sequence[maps.Result]) -> bool:
        """Return whether the watch should advance to the revision of a read, before its end."""
        if not read.for_caller or self.clock() >= self._readable_until():
            return True
        return any(_known_since(result, rev) > (self._rev or 0) for result in results)

    @_atomic
    def end_read(
        self, read: Read, rev: int, results: Sequence[maps.Result], *, has_polled: bool
    ) -> None:
        """Store the results of a read at a revision.

        ``has_polled``: the watch has had a reply since. So the read was of the same cluster.
        """
        position = read.position
        if position.epoch == self._epoch and position.rev is not None and rev < position.rev:
            self._reset()  # a new cluster has replaced the one that was watched
        if position.epoch != self._epoch or position.rev is None or self._rev is None:
            self._remove_unanswered(read)
            if read.for_caller:  # its revision may be of another cluster
                self._current_at = -math.inf
                self._doubted_at = self.clock()
            return
        if has_polled and self._rev >= rev and position.sent > self._doubted_at:
            self._current_at = max(self._current_at, position.sent)
        for key, entry, result in zip(read.keys, read.entries, results, strict=False):
            since = _known_since(result, rev)
            if read.for_caller:
                self._shown_rev = max(self._shown_rev, since)
            if entry is None or self._entries.get(key) is not entry or not result["ok"]:
                continue
            if since <= self._rev and entry.event_rev <= rev:
                self._store(key, entry, result, position.sent)
        self._remove_unanswered(read)

    @_atomic
    def abandon(self, read: Read) -> None:
        """End a read that has failed."""
        self._remove_unanswered(read)
        for key, entry in zip(read.keys, read.entries, strict=True):
            if entry is not None and entry.value is not None:
                self._unreported[key] = None

    @_atomic
    def next_round(self) -> tuple[list[bytes], bool] | None:
        """Return the keys to report and whether to renew the proof. None: nobody reads."""
        now = self.clock()
        reads = self._hits() + self._misses
        if reads != self._seen_reads:
            self._seen_reads = reads
            self._idle_at = now + IDLE_S
        if now >= self._idle_at and not self._unreported:
            self._is_awake = False
            return None
        return self._keys_to_report(now), now >= self._readable_until() - self.max_age * 2 / 3

    def _hits(self) -> int:
        """Return the number of hits. Reading their counter advances it, too."""
        self._hit_readings += 1
        return self._count_hit() - self._hit_readings

    def _keys_to_report(self, now: float) -> list[bytes]:
        """Return the keys whose report is due, and as many others as the rate allows."""
        keys = []
        self._reported_until = max(self._reported_until, now - ROUND_S)
        for key in self._unreported.copy():
            entry = self._entries.get(key)
            if entry is None or now >= entry.report_by:
                keys.append(key)
            elif entry.value is None:
                del self._unreported[key]
            elif self._reported_until < now:
                self._reported_until += max(entry.size_bytes, REPORT_BYTES_MIN) / REPORT_BYTES_PER_S
                keys.append(key)
        return keys

    def _readable_until(self) -> float:
        is_behind = self._rev is None or self._rev < self._shown_rev
        return -math.inf if is_behind else self._current_at + self.max_age

    def _wake(self, wake: Callable[[], None]) -> None:
        if not self._is_awake:
            wake()
            self._idle_at = self.clock() + IDLE_S
            self._is_awake = True

    def _apply(self, event: maps.Event) -> None:
        """Apply an event. It lacks the time to live, which a new value may have."""
        key, value = event["key"], event.get("value")
        entry = self._entries.get(key)
        if entry is None:
            return
        if event.get("type"):  # A collection, whose read has to fail.
            self._remove(key)
            return
        if value is None:
            entry.expires = entry.report_by = math.inf
        elif entry.value is None or entry.expires < math.inf:
            entry.until = -math.inf
        else:
            entry.report_by = -math.inf
        entry.event_rev = event["rev"]
        self._resize(key, entry, value)

    def _store(self, key: bytes, entry: Entry, result: maps.Result, sent: float) -> None:
        """Store a result. Reads of an expiring key end early enough to be reported in time."""
        ttl_ms = result.get("ttl_ms")
        until = math.inf
        entry.expires = entry.report_by = math.inf
        if ttl_ms is not None:
            ttl = ttl_ms / 1_000
            entry.expires = sent + ttl
            entry.report_by = sent + ttl / 4
            until = entry.expires - max(ttl / 2, 3 * ROUND_S)
        self._resize(key, entry, result["value"] if result["found"] else None)
        if key in self._entries:
            entry.until = until

    def _resize(self, key: bytes, entry: Entry, value: bytes | None) -> None:
        """Change the value of an entry, and evict others to keep the limits (second chance)."""
        size_bytes = ENTRY_BYTES + len(key) + len(value or b"")
        self._size_bytes += size_bytes - entry.size_bytes
        entry.value, entry.size_bytes = value, size_bytes
        if size_bytes > self._max_bytes:
            self._remove(key)
        entries = self._entries
        while len(entries) > self.max_entries or self._size_bytes > self._max_bytes:
            oldest = next(iter(entries))
            if entries[oldest].was_read or oldest == key:
                entries[oldest].was_read = False
                entries.move_to_end(oldest)
            else:
                self._remove(oldest)
                self._evictions += 1

    def _remove(self, key: bytes) -> None:
        entry = self._entries.pop(key, None)
        if entry is not None:
            entry.until = -math.inf
            self._size_bytes -= entry.size_bytes
            if entry.expires == math.inf:
                self._unreported.pop(key, None)

    def _remove_unanswered(self, read: Read) -> None:
        for key, entry in zip(read.keys, read.entries, strict=True):
            if entry is not None and self._entries.get(key) is entry and entry.until == -math.inf:
                self._remove(key)

    def _reset(self) -> None:
        self._clear()
        self._resets += 1

    def _clear(self) -> None:
        for entry in self._entries.values():
            entry.until = -math.inf
        self._entries = OrderedDict()
        self._epoch += 1
        self._size_bytes = 0
        self._shown_rev = 0
        self._cluster_id = None
        self._rev = None
        self._current_at = -math.inf


def _known_since(result: maps.Result, rev: int) -> int:
    """Return the revision from which the result of a read at ``rev`` is known to hold."""
    return int(result["mod_rev"]) if result.get("found") else rev
