"""Containers for millions of keys whose operations are always short.

``ShardedDict``: a ``dict`` of a million keys copies all of them when it grows, which takes 50 to
150 ms, on all replicas at the same time. Here the keys are spread over many dicts that grow at
different times, each in a fraction of a millisecond. Keys that differ only in their last two bytes
are in the same dict. They are often written and read together, which is several times as fast if
the processor's cache holds most of that dict. Nothing may depend on the order of the keys in it.

``OrderedKeys``: a ``SortedList`` that can be filled from sorted keys and emptied step by step. Only
this class knows the internals of ``SortedList``: ``_lists``, each with some thousand items in
order, ``_maxes``, the last item of each, ``_len``, and ``_index``, which is rebuilt when it is
empty. A test calls its ``_check``, which fails if a release changes them.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain, cycle, islice, repeat
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from sortedcontainers import SortedList

from raftcache.checksum import crc32
from raftcache.store.model.records import Span

_T = TypeVar("_T")

_BUCKETS: Final = 4096
_BUCKETS_PER_DICT: Final = (4, 5, 6, 7)
"""With equal shares of random keys, all dicts would grow within the same few log entries."""
_DICT_NUMBERS: Final = list(
    islice(chain.from_iterable(map(repeat, range(_BUCKETS), cycle(_BUCKETS_PER_DICT))), _BUCKETS)
)
_share_dicts: Final = itemgetter(*_DICT_NUMBERS)
BUCKET_MASK: Final = _BUCKETS - 1
SHARED: Final = slice(-2)
"""The part of a key whose ``crc32``, with this mask, selects the bucket."""
_SKIPPED_MAX: Final = 32
"""To pass over this many keys one by one is as fast as to search for the end of their run."""


class ShardedDict(Generic[_T]):
    """A map without an order or a length."""

    __slots__ = ("dicts",)

    def __init__(self) -> None:
        self.dicts: list[dict[bytes, _T]] = list(
            _share_dicts([{} for _ in range(_DICT_NUMBERS[-1] + 1)])
        )
        """The dict of each bucket, for callers that process many keys."""

    def get(self, key: bytes) -> _T | None:
        """Return the item of ``key``, or None."""
        return self.dicts[crc32(key[SHARED]) & BUCKET_MASK].get(key)

    def __getitem__(self, key: bytes) -> _T:
        """Return the item of ``key``, which must exist."""
        return self.dicts[crc32(key[SHARED]) & BUCKET_MASK][key]

    def items_of(self, keys: list[bytes]) -> list[_T]:
        """Return the items of ``keys``, which must exist."""
        dicts = self.dicts
        return [dicts[crc32(key[SHARED]) & BUCKET_MASK][key] for key in keys]

    def __setitem__(self, key: bytes, item: _T) -> None:
        """Store ``item`` under ``key``."""
        self.dicts[crc32(key[SHARED]) & BUCKET_MASK][key] = item

    def __delitem__(self, key: bytes) -> None:
        """Remove ``key``, which must exist."""
        del self.dicts[crc32(key[SHARED]) & BUCKET_MASK][key]

    def __contains__(self, key: bytes) -> bool:
        """Return whether the key exists."""
        return key in self.dicts[crc32(key[SHARED]) & BUCKET_MASK]

    def free(self, count: int) -> bool:
        """Remove ``count`` keys, or all that are left; return whether the map is empty.

        Nothing can be read or stored after the first call.
        """
        dicts = self.dicts
        while dicts and count > 0:
            last = dicts[-1]
            for _ in range(min(count, len(last))):
                last.popitem()
                count -= 1
            if not last:
                dicts.pop()
        return not dicts


class OrderedKeys(SortedList):  # type: ignore[misc]  # sortedcontainers has no types
    """Keys in bytewise order, or pairs that end in a key."""

    if TYPE_CHECKING:

        def __len__(self) -> int:
            """Return the number of keys."""

    def append_sorted(self, keys: list[bytes]) -> None:
        """Append sorted, distinct ``keys`` that are greater than all present ones.

        This takes a thirtieth of the time of adding them one by one.
        """
        if not keys:
            return
        lists, maxes = self._lists, self._maxes
        assert not maxes or maxes[-1] < keys[0], "what is appended is greater than what is there"
        taken = 0
        if lists and len(lists[-1]) < self._load:
            taken = self._load - len(lists[-1])
            lists[-1].extend(keys[:taken])
            maxes[-1] = lists[-1][-1]
        for start in range(taken, len(keys), self._load):
            lists.append(keys[start : start + self._load])
            maxes.append(lists[-1][-1])
        self._len += len(keys)
        self._index.clear()

    def add_new(self, keys: list[Any]) -> None:
        """Add distinct ``keys`` in any order. None of them may be present."""
        lists, maxes = self._lists, self._maxes
        if not keys:
            return
        if self._index or len(keys) * 4 >= self._len:
            self.update(keys)  # this keeps the index, or rebuilds it
            return
        keys = sorted(keys)
        if keys[0] > maxes[-1]:
            self.append_sorted(keys)
            return
        start = 0
        count = len(keys)
        load = self._load
        while start < count:
            at = min(bisect_right(maxes, keys[start]), len(maxes) - 1)
            part = lists[at]
            position = bisect_right(part, keys[start])
            end = start + 1
            # Keys that were counted up often have the same neighbours: they are inserted at once.
            if position == len(part):
                end = min(count, start + load)
            elif end < count and keys[end] < part[position]:
                end = bisect_right(keys, part[position], end, min(count, start + load))
            part[position:position] = keys[start:end]
            maxes[at] = part[-1]
            if len(part) > 2 * load:
                self._expand(at)  # splits it in two
            start = end
        self._len += count

    def stored(self, key: bytes) -> bytes:
        """Return the object that is stored for ``key``, so that another container can share it."""
        found: bytes = next(self.irange(key, key), key)
        return found

    def count_in(self, span: Span) -> int:
        """Return the number of keys in ``span``."""
        stop = len(self) if span.end is None else self.bisect_left(span.end)
        count: int = stop - self.bisect_left(span.start)
        return max(0, count)

    def keys_in(self, span: Span, *, reverse: bool = False) -> Iterator[bytes]:
        """Iterate over the keys in ``span``."""
        if span.end is not None and span.end <= span.start:
            return iter(())
        keys: Iterator[bytes] = self.irange(span.start, span.end, (True, False), reverse)
        return keys

    def keys_after(self, cursor: bytes | None, count: int) -> list[bytes]:
        """Return the next ``count`` keys after ``cursor``, or the first keys if it is None."""
        lists = self._lists
        at = 0 if cursor is None else bisect_right(self._maxes, cursor)
        keys: list[bytes] = []
        while at < len(lists) and len(keys) < count:
            start = 0 if keys or cursor is None else bisect_right(lists[at], cursor)
            keys += lists[at][start : start + count - len(keys)]
            at += 1
        return keys

    def keys_around(self, span: Span, skipped: "OrderedKeys", *, reverse: bool) -> Iterator[bytes]:
        """Like :meth:`keys_in`, but leave out long runs of ``skipped``, a subset of the keys."""
        start = self.bisect_left(span.start)
        ranges = [(start, start + self.count_in(span))]
        while ranges:
            start, stop = ranges.pop()
            if start == stop:
                continue
            count = skipped.bisect_right(self[stop - 1]) - skipped.bisect_left(self[start])
            if count <= _SKIPPED_MAX:
                yield from self.islice(start, stop, reverse)
            elif count < stop - start:
                middle = (start + stop) // 2
                halves = [(start, middle), (middle, stop)]
                ranges += halves if reverse else reversed(halves)

    def parts(self) -> list[list[bytes]]:
        """Return all keys, in several lists that must not be changed."""
        lists: list[list[bytes]] = self._lists
        return lists

    def remove_all(self, keys: Iterable[bytes]) -> None:
        """Remove distinct ``keys``, which must be present."""
        lists = self._lists
        maxes = self._maxes
        length_min = self._load // 2 + 1
        for key in keys:
            at = bisect_left(maxes, key)
            part = lists[at]
            if len(part) > length_min and key != maxes[at] and not self._index:
                del part[bisect_left(part, key)]
                self._len -= 1
            else:
                self.remove(key)

    def remove_sorted(self, keys: list[bytes]) -> None:
        """Like :meth:`remove_all` for sorted keys. It is faster if many of them are neighbours."""
        self._index.clear()
        start = 0
        while start < len(keys):
            at = bisect_left(self._maxes, keys[start])
            part = self._lists[at]
            last = bisect_right(keys, part[-1], start) - 1
            position = bisect_left(part, keys[start])
            if part[position + last - start] == keys[last]:
                del part[position : position + last - start]
                self._len -= last - start
                self.remove(keys[last])  # This joins the list with another if it is too short.
            else:
                self.remove_all(keys[start : last + 1])
            start = last + 1

    def cut(self, span: Span) -> "OrderedKeys":
        """Remove and return the keys in ``span``. Only the keys near its ends are read."""
        lists = self._lists
        first = bisect_left(self._maxes, span.start)
        # One more list is rebuilt, so that none becomes too short.
        stop = len(lists) if span.end is None else bisect_left(self._maxes, span.end) + 2
        inside: list[list[bytes]] = []
        left: list[bytes] = []
        for part in lists[first:stop]:
            if part[0] in span and part[-1] in span:
                inside.append(part)
            else:
                inside.append([key for key in part if key in span])
                left += [key for key in part if key not in span]
        count = -(-len(left) // self._load)
        new = [left[len(left) * at // count : len(left) * (at + 1) // count] for at in range(count)]
        self._set_lists([*lists[:first], *new, *lists[stop:]])
        taken = OrderedKeys()
        taken._set_lists(list(filter(None, inside)))
        return taken

    def _set_lists(self, lists: list[list[bytes]]) -> None:
        self._lists[:] = lists
        self._maxes[:] = [part[-1] for part in lists]
        self._len = sum(map(len, lists))
        self._index.clear()

    def drop_greatest(self, count: int) -> None:
        """Remove ``count`` or some thousand more of the greatest keys."""
        while count > 0 and self._lists:
            gone = len(self._lists.pop())
            self._maxes.pop()
            self._len -= gone
            count -= gone
        self._index.clear()
