"""Keeps the changes of watched keys between two requests of a watch.

Writes to other keys can replace the whole history of the store while a client handles one event. So
each key or prefix that was watched on this node gets a history of its own, with the same limits.
These histories are not replicated: at another node, a watch continues from that of the store.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.store.apply.watch_events import EventFeed
from raftcache.store.model.records import Change
from raftcache.store.model.results import Watch
from raftcache.store.state.history import change_size
from raftcache.store.state.open_transactions import WRITTEN_BYTES_MAX

HISTORIES_MAX: Final = 10_000
"""How many keys and prefixes have a history; the most recently requested are kept."""
IDLE_MS: Final = 3_600_000
"""How long a history is kept without a request."""
CHANGE_BYTES: Final = 300
"""The memory of a change besides its key and previous value."""
BURST_MS: Final = 30_000
"""How long gateways have to read messages that one commit has published beyond the limits."""

_Name = tuple[bytes, bool]
"""A key, and whether it is a prefix."""
_CHANNELS: Final = (CHANNELS_PREFIX, True)
_rev: Final = attrgetter("rev")


@dataclass(slots=True)
class _History:
    after_rev: int
    """All changes after this revision are kept."""
    requested_rev: int = 0
    """The revision of the store at the last request."""
    requested_ms: int = 0
    """The time of that request."""
    changes: list[Change] = field(default_factory=list)
    size_bytes: int = 0


class WatchHistories:
    """The histories of the watched keys of one state machine.

    Together they take twice the bytes of the store's history, and the largest of their changes.
    After a burst of messages, they have additional room for these messages for a while.
    """

    def __init__(self, feed: EventFeed) -> None:
        self._feed = feed
        self._histories: dict[_Name, _History] = {}
        """In the order of their last requests."""
        self._prefix_lengths: Counter[int] = Counter()
        self._largest_bytes = 0
        self._burst_bytes = self._burst_until_ms = 0
        self.size_bytes = 0

    def __len__(self) -> int:
        """Return how many keys and prefixes have a history."""
        return len(self._histories)

    def past(self, watch: Watch, from_rev: int) -> list[Change] | None:
        """Return the changes of a watch from a revision on; None: they are not all kept here."""
        history = self._histories.get((watch.key, watch.is_prefix))
        if history is None or from_rev <= max(history.after_rev, self._feed.compacted_rev):
            return None
        return history.changes[bisect_left(history.changes, from_rev, key=_rev) :]

    def keep(self, watch: Watch, from_rev: int, changes: list[Change], now_ms: int) -> None:
        """Keep the changes of a watch from now on; ``changes`` are the changes since ``from_rev``.

        Assumes that all changes so far were recorded.
        """
        name = (watch.key, watch.is_prefix)
        feed = self._feed
        history = self._histories.pop(name, None)
        is_new = history is None
        if history is None:
            # Changes from before the store's history lack their previous records.
            history = _History(min(max(from_rev, feed.oldest) - 1, feed.store_rev))
        history.requested_rev = feed.store_rev
        history.requested_ms = now_ms
        self._histories[name] = history
        if is_new:
            if watch.is_prefix:
                self._prefix_lengths[len(watch.key)] += 1
            self._extend(name, [change for change in changes if change.rev > history.after_rev])
            self._limit_total()

    def record(self, fresh: list[Change], now_ms: int) -> None:
        """Add new changes to the histories of their keys."""
        histories = self._histories
        found: defaultdict[_Name, list[Change]] = defaultdict(list)
        for change in fresh:
            if (change.key, False) in histories:
                found[change.key, False].append(change)
        for length in self._prefix_lengths:
            for change in fresh:
                name = (change.key[:length], True)
                if name in histories and len(change.key) >= length:
                    found[name].append(change)
        if _CHANNELS in found:
            self._make_room_for_burst(found[_CHANNELS], now_ms)
        for name, changes in found.items():
            self._extend(name, changes)
        self._limit_total()

    def _make_room_for_burst(self, messages: list[Change], now_ms: int) -> None:
        size = sum(map(_size, messages))
        if size > self._feed.limits[1] // 2:
            self._burst_bytes = min(self._burst_bytes + size, WRITTEN_BYTES_MAX)
            self._burst_until_ms = now_ms + BURST_MS

    def expire(self, now_ms: int) -> None:
        """Drop old bursts, and the histories that nobody has requested for a long time."""
        if self._burst_bytes and now_ms >= self._burst_until_ms:
            self._burst_bytes = 0
            self._limit_total()
        while self._histories:
            name, history = next(iter(self._histories.items()))
            if now_ms - history.requested_ms < IDLE_MS:
                return
            self._drop(name)

    def _extend(self, name: _Name, changes: list[Change]) -> None:
        history = self._histories[name]
        sizes = list(map(_size, changes))
        history.changes += changes
        history.size_bytes += sum(sizes)
        self.size_bytes += sum(sizes)
        self._largest_bytes = max([self._largest_bytes, *sizes])
        burst_bytes = self._burst_bytes if name == _CHANNELS else 0
        self._shorten(name, self._feed.limits[1] + self._largest_bytes + burst_bytes)

    def _shorten(self, name: _Name, bytes_max: int) -> None:
        """Drop the oldest revisions of a history that is too long."""
        history = self._histories[name]
        count = 0
        too_many = len(history.changes) - self._feed.limits[0]
        for change in history.changes:
            fits = count >= too_many and history.size_bytes <= bytes_max
            if fits and change.rev > history.after_rev:
                break
            size = _size(change)
            history.size_bytes -= size
            self.size_bytes -= size
            history.after_rev = change.rev
            count += 1
        del history.changes[:count]
        if history.after_rev > history.requested_rev:
            self._drop(name)  # No watcher can continue with it.

    def _limit_total(self) -> None:
        """Keep the limits of all histories together. Shorten the histories of busy keys first."""
        histories = self._histories
        if len(histories) > HISTORIES_MAX:
            self._drop(next(iter(histories)))
        bytes_max = 2 * self._feed.limits[1] + self._largest_bytes + self._burst_bytes
        while self.size_bytes > bytes_max:
            for name in sorted(histories, key=lambda name: -histories[name].size_bytes):
                self._shorten(name, histories[name].size_bytes // 2)
                if self.size_bytes <= bytes_max * 3 // 4:
                    break

    def _drop(self, name: _Name) -> None:
        self.size_bytes -= self._histories.pop(name).size_bytes
        key, is_prefix = name
        if is_prefix:
            self._prefix_lengths -= Counter([len(key)])


def _size(change: Change) -> int:
    return CHANGE_BYTES + change_size(change.key, change.before)
