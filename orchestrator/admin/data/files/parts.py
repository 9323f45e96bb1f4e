"""A collection in a file is a sequence of parts, each with some of its elements.

The consumer groups of a stream are in parts of their own, before the parts with its entries.
"""

import tempfile
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.store.collections.actions import (
    AddEntry,
    CollectionType,
    Push,
    Put,
    PutScores,
    Remove,
    SetLastId,
    WriteAction,
)
from raftcache.store.collections.streams import unpack_id
from raftcache.store.collections.values import NO_ID

from ....files import naming_full_temporary_folder
from .group_records import GroupRecord, group_actions, record_bytes

ELEMENTS_MAX: Final = 500
BYTES_MAX: Final = 128 * 1024
"""A part above ``ELEMENTS_MAX`` or ``BYTES_MAX`` is split, unless it has only one element."""
SPOOL_MEMORY_BYTES: Final = 8 * 1024 * 1024


class StreamCounters(NamedTuple):
    """The counters from which Redis derives the lag of a consumer group."""

    entries_added: int
    max_deleted_id: bytes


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
    counters: StreamCounters | None = None
    """None if the source of a stream does not tell them."""
    groups: Sequence[GroupRecord] = ()
    """Records of consumer groups, in the place of elements."""
    groups_offset: int = 0
    """The number of such records in the earlier parts."""

    @property
    def is_first(self) -> bool:
        """Whether this part begins its collection."""
        return not (self.offset or self.groups_offset)

    @property
    def is_last(self) -> bool:
        """Whether this part completes its collection."""
        return self.end == self.length and not self.groups

    @property
    def size(self) -> int:
        """The bytes of the elements or records."""
        return sum(map(len, self.strings)) + sum(map(record_bytes, self.groups))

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
        return self.is_last and self.members[-1:] != [self.last_id]

    @property
    def has_removals(self) -> bool:
        """Whether the counters of a stream differ from what adding its entries would give."""
        return self.counters not in (None, StreamCounters(self.length, NO_ID))

    def split(self) -> Iterator["Part"]:
        """Yield the same elements in parts that each fit into a request."""
        if self.groups:
            yield from _group_parts(self, self.groups)
            return
        if len(self.members) <= ELEMENTS_MAX and self.size <= BYTES_MAX:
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
        """Return a new part with this part's elements or records ``start`` to ``stop - 1``."""
        if self.groups:
            records = self.groups[start:stop]
            return replace(self, groups=records, groups_offset=self.groups_offset + start)
        members, values = self.members[start:stop], self.values[start:stop]
        return replace(self, offset=self.offset + start, members=members, values=values)

    def actions(self) -> list[WriteAction]:
        """Return the actions that append the elements of this part to the collection."""
        if self.type == "list":
            return [Push(self.members)]
        if self.type == "zset":
            return [PutScores(self.members, list(self.values))]
        if self.type != "stream":
            return [Put(self.members, list(self.values))]
        if self.groups:
            return list(group_actions(self.groups))
        return [*map(_add_entry, self.members, self.values), *self._final_stream_actions()]

    def _final_stream_actions(self) -> list[WriteAction]:
        """Return the actions for a last ID and for counters that the entries do not imply."""
        if not (self.lacks_last_entry or (self.is_last and self.has_removals)):
            return []
        if self.counters is None and self.last_id != NO_ID:
            return [_add_entry(self.last_id, b""), Remove([self.last_id])]
        entries_added, max_deleted_id = self.counters or (None, None)
        return [SetLastId(self.last_id, entries_added, max_deleted_id, creates_stream=True)]


def with_groups(records: Iterable[GroupRecord], entries: Iterator[Part]) -> Iterator[Part]:
    """Yield all parts of a stream. Even an empty stream has one part in ``entries``."""
    first = next(entries)
    record_count = 0
    for part in _group_parts(first.cut(0, 0), records):
        record_count += len(part.groups)
        yield part
    for part in chain([first], entries):
        yield replace(part, groups_offset=record_count)


def _group_parts(stream: Part, records: Iterable[GroupRecord]) -> Iterator[Part]:
    offset = stream.groups_offset
    taken: list[GroupRecord] = []
    size = 0
    for record in records:
        taken.append(record)
        size += record_bytes(record)
        if len(taken) == ELEMENTS_MAX or size >= BYTES_MAX:
            yield replace(stream, groups=taken, groups_offset=offset)
            offset += len(taken)
            taken, size = [], 0
    if taken:
        yield replace(stream, groups=taken, groups_offset=offset)


def spooled(parts: Iterable[Part]) -> Iterator[Part]:
    """Read all parts into a temporary file now, so that an error comes before the first part."""
    stored = _through_file(parts)
    return chain(list(islice(stored, 1)), stored)


def _through_file(parts: Iterable[Part]) -> Iterator[Part]:
    with naming_full_temporary_folder(), tempfile.SpooledTemporaryFile(SPOOL_MEMORY_BYTES) as file:
        sizes = [file.write(msgspec.msgpack.encode(part)) for part in parts]
        file.seek(0)
        for size in sizes:
            yield msgspec.msgpack.decode(file.read(size), type=Part)


def _add_entry(entry_id: bytes, value: bytes) -> AddEntry:
    return AddEntry(value, *unpack_id(entry_id))
