"""A collection in a file is a sequence of parts, each with some of its elements."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.store.collections.actions import (
    AddEntry,
    CollectionType,
    Push,
    Put,
    PutScores,
    Remove,
    WriteAction,
)
from raftcache.store.collections.streams import unpack_id

ELEMENTS_MAX: Final = 500
BYTES_MAX: Final = 128 * 1024
"""A part above ``ELEMENTS_MAX`` or ``BYTES_MAX`` is split, unless it has only one element."""


class Part(msgspec.Struct, frozen=True):
    """A slice of a collection's elements, starting at position ``offset``.

    ``length`` is the number of elements in the whole collection.
    """

    type: CollectionType
    length: int
    offset: int
    members: list[bytes]
    values: Sequence[Any] = ()
    """One for each member: bytes in a hash or a stream, and the score in a sorted set."""
    last_id: bytes = b""
    """The highest ID that a stream has had."""

    @property
    def end(self) -> int:
        """The position in the collection after the last element of this part."""
        return self.offset + len(self.members)

    @property
    def strings(self) -> list[bytes]:
        """The members and values of this part, without scores."""
        return self.members if self.type == "zset" else [*self.members, *self.values]

    @property
    def largest_bytes(self) -> int:
        """The size of the largest element, as it counts toward ``limits.value``."""
        largest = max(map(len, self.strings), default=0)
        return max(0, largest - STREAM_ENTRY_EXTRA_BYTES) if self.type == "stream" else largest

    @property
    def lacks_last_entry(self) -> bool:
        """Whether this is the last part of a stream whose newest entry was deleted."""
        return self.end == self.length and self.members[-1:] != [self.last_id]

    def split(self) -> Iterator["Part"]:
        """Yield the same elements in parts that each fit into a request."""
        if len(self.members) <= ELEMENTS_MAX and sum(map(len, self.strings)) <= BYTES_MAX:
            yield self
            return
        start = size = 0
        has_values = self.type in {"hash", "stream"}
        for position, member in enumerate(self.members):
            added = len(member) + (len(self.values[position]) if has_values else 0)
            if position - start == ELEMENTS_MAX or (position > start and size + added > BYTES_MAX):
                yield self.cut(start, position)
                start, size = position, 0
            size += added
        yield self.cut(start, len(self.members))

    def cut(self, start: int, stop: int) -> "Part":
        """Return a new part with this part's elements ``start`` to ``stop - 1``."""
        elements = self.members[start:stop], self.values[start:stop]
        return Part(self.type, self.length, self.offset + start, *elements, self.last_id)

    def actions(self) -> list[WriteAction]:
        """Return the actions that append the elements of this part to the collection."""
        if self.type == "list":
            return [Push(self.members)]
        if self.type == "zset":
            return [PutScores(self.members, [*self.values])]
        if self.type != "stream":
            return [Put(self.members, [*self.values])]
        actions: list[WriteAction] = [*map(_add_entry, self.members, self.values)]
        if self.lacks_last_entry:
            actions += [_add_entry(self.last_id, b""), Remove([self.last_id])]
        return actions


def _add_entry(entry_id: bytes, value: bytes) -> AddEntry:
    return AddEntry(value, *unpack_id(entry_id))
