"""The records of unacknowledged pops, and an index that finds them by their elements.

Such a record is a list rather than a string, because the history does not keep the contents of
collections. The first element is the encoded :class:`Origin`, and the popped elements follow.
Clients can't write to such a list. The format is part of command version 7.
"""

from bisect import bisect_left, insort
from collections.abc import Sequence
from typing import Final

import msgspec

from raftcache.checksum import crc32
from raftcache.store.collections.actions import CollectionType, Ranks, Slice
from raftcache.store.collections.execute import execute
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Record

INDEXED_ELEMENTS_MAX: Final = 100
"""Larger pops are not indexed, which limits the work of a push; part of command version 11."""


class Origin(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where elements were popped, and when their key was due to expire.

    With ``drop``, the elements are not requeued when the session ends. Since command version 11, it
    can instead be a list that tells for each element whether an equal element was pushed.
    """

    key: bytes
    type: CollectionType
    last: bool
    scores: list[float]
    deadline_ms: int
    ttl_ms: int
    drop: bool | list[bool]

    def pushed_back(self, count: int) -> list[bool]:
        """Return for each of the ``count`` popped elements whether an equal element was pushed."""
        return list(self.drop) if isinstance(self.drop, list) else [False] * count


_decode: Final = msgspec.msgpack.Decoder(Origin).decode


def origin_of(popped: Record) -> Origin | None:
    """Decode the origin of an unacknowledged pop. Return None if the record is not such a pop."""
    value = popped.value
    if not popped.session or not isinstance(value, Collection):
        return None
    first = execute("list", value, Slice(Ranks(0, 0)))[1].members
    return _decode(first[0]) if first else None


def elements_of(popped: Record) -> list[bytes]:
    """Return the elements of an unacknowledged pop."""
    assert isinstance(popped.value, Collection), "the record has an origin"
    return execute("list", popped.value, Slice(Ranks(1)))[1].members or []


class HeldPopIndex:
    """The pops with elements that can still be pushed back, by their source key and elements.

    It stores only hashes, so the caller must compare the records that it finds.
    """

    def __init__(self) -> None:
        self._pops: dict[int, list[tuple[int, bytes]]] = {}
        self._hashes: dict[bytes, set[int]] = {}

    def __bool__(self) -> bool:
        """Return whether any pop is indexed."""
        return bool(self._pops)

    def find(self, source: bytes, element: bytes) -> Sequence[tuple[int, bytes]]:
        """Return the revisions and keys of the pops that may hold an element, oldest first."""
        return self._pops.get(_hash_of(source, element), ())

    def add(self, key: bytes, popped: Record) -> None:
        """Take note of a new ephemeral record under ``HELD_PREFIX``."""
        value = popped.value
        if not isinstance(value, Collection) or value.length - 1 > INDEXED_ELEMENTS_MAX:
            return
        origin = origin_of(popped)
        if origin is None or origin.drop is True or all(origin.pushed_back(value.length - 1)):
            return
        self._hashes[key] = {_hash_of(origin.key, element) for element in elements_of(popped)}
        for hashed in self._hashes[key]:
            insort(self._pops.setdefault(hashed, []), (popped.create_rev, key))

    def discard(self, key: bytes, popped: Record) -> None:
        """Take note that a record is removed or replaced."""
        for hashed in self._hashes.pop(key, ()):
            pops = self._pops[hashed]
            del pops[bisect_left(pops, (popped.create_rev, key))]
            if not pops:
                del self._pops[hashed]


def _hash_of(source: bytes, element: bytes) -> int:
    return crc32(element, crc32(source))
