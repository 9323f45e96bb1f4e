"""Combines successive writes to a collection, such as a thousand ``RPUSH``, into one operation.

A commit is atomic, so a write may move ahead of writes to other keys. It may also move ahead of an
``EXPIRE`` of its own key, which a rate limiter repeats after each write. Only the last one counts.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from msgspec.structs import replace

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.effects import keys_of
from raftcache.store.collections.actions import ELEMENTS_MAX, Pop, Push, Put, PutScores, Remove

_ITEMS: Final[dict[type, tuple[str, ...]]] = {
    Push: ("elements",),
    Put: ("members", "values"),
    PutScores: ("members", "scores"),
    Remove: ("members",),
    Pop: (),
}
"""The actions that can be combined, with their fields that have an item for each element."""
_OPTIONS: Final[dict[type, Callable[[Any], object]]] = {
    Push: attrgetter("left", "if_exists"),
    Put: attrgetter("only_new"),
    PutScores: attrgetter("only", "change", "increment"),
    Remove: lambda _action: None,
    Pop: attrgetter("last", "returns"),
}
"""Each returns the other fields of an action, which must be equal."""
_PLAIN_FIELDS: Final = frozenset({"op", "key", "type", "action", "quiet"})
_EXPIRY_FIELDS: Final = frozenset({"op", "key", "ttl_ms"})


class _Series:
    """Writes to one key that differ only in their elements."""

    __slots__ = ("element_count", "writes")

    def __init__(self, write: Operation) -> None:
        self.writes = [write]
        self.element_count = 0
        """The total number of elements. It stays 0 until a second write is added."""

    def extend(self, write: Operation) -> bool:
        """Add a write to this series. Return False if the write needs an operation of its own."""
        first = self.writes[0]
        if not _are_alike(first, write):
            return False
        count = self.element_count or _element_count(first["action"])
        count += _element_count(write["action"])
        if count > ELEMENTS_MAX:
            return False
        self.writes.append(write)
        self.element_count = count
        return True

    def operation(self) -> Operation:
        first = self.writes[0]
        if len(self.writes) == 1:
            return first
        action = first["action"]
        if type(action) is Pop:
            return first | {"action": replace(action, count=self.element_count)}
        actions = [write["action"] for write in self.writes]
        items = {
            name: list(chain.from_iterable(getattr(each, name) for each in actions))
            for name in _ITEMS[type(action)]
        }
        return first | {"action": replace(action, **items)}


class CombinedWrites:
    """Collects writes, and merges them into fewer operations with the same effect."""

    def __init__(self) -> None:
        self._series: dict[_Series, None] = {}
        self._last: dict[bytes, _Series] = {}
        """The last series that names each key, apart from plain expiries."""
        self._expiries: dict[bytes, _Series] = {}
        """The last plain expiry of each key, while only the key's elements have changed since."""

    def __len__(self) -> int:
        """Return the number of operations."""
        return len(self._series)

    def __iter__(self) -> Iterator[Operation]:
        """Yield the operations in the order of their first writes."""
        return map(_Series.operation, self._series)

    def add(self, write: Operation) -> None:
        """Append a write."""
        key = write["key"]
        last = self._last.get(key)
        if last is not None and "action" in write and last.extend(write):
            return
        self._series[series := _Series(write)] = None
        if "target" in write or "others" in write:
            for named in keys_of([write]):
                self._last[named] = series
                self._expiries.pop(named, None)
        elif _is_plain_expiry(write):
            if key in self._expiries:
                del self._series[self._expiries[key]]
            self._expiries[key] = series
        else:
            self._last[key] = series
            if "action" not in write:
                self._expiries.pop(key, None)


def _is_plain_expiry(write: Operation) -> bool:
    """Return whether a write gives its key a time to live, whichever the key had before."""
    is_expiry = write["op"] == "set_deadline" and write.keys() == _EXPIRY_FIELDS
    return is_expiry and (write["ttl_ms"] or 0) > 0


def _are_alike(first: Operation, second: Operation) -> bool:
    """Return whether two writes do the same to one collection, except for their elements."""
    one: Any = first.get("action")
    other: Any = second.get("action")
    if type(one) is not type(other) or type(one) not in _ITEMS or getattr(one, "increment", False):
        return False
    if first["type"] != second["type"] or not _PLAIN_FIELDS.issuperset(first | second):
        return False
    options_of = _OPTIONS[type(one)]
    return options_of(one) == options_of(other)


def _element_count(action: Any) -> int:
    return action.count if type(action) is Pop else len(getattr(action, _ITEMS[type(action)][0]))
