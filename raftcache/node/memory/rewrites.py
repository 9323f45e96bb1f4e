"""Estimates what copies, appends and sums cost, which depends on the values that they will find.

The store does not have these values yet if earlier commands of the same request, of the same entry
or of an entry that is not applied write them. So the lengths of values are followed through these
commands. Conditions and deletions are ignored: an estimate may be too high.

The copy of a collection shares its pages, so it rewrites nothing, but counts with its whole size.
A delivery to a consumer group stores a pending entry for each stream entry that it will find.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import msgspec

from raftcache.common.process.progress import with_progress
from raftcache.limits import INT64_MIN
from raftcache.store.collections.actions import ELEMENTS_MAX, AutoClaim, Put
from raftcache.store.collections.consumer_groups import costs
from raftcache.store.collections.execute import growth
from raftcache.store.collections.pages import PAGE_BYTES
from raftcache.store.collections.values import Collection
from raftcache.store.long_double import TEXT_BYTES_MAX, sum_bytes_max
from raftcache.store.model.commands import (
    Append,
    CollectionMove,
    CollectionWrite,
    Command,
    Copy,
    Incr,
    IncrExpiring,
    IncrFloat,
    Memory,
    Part,
    Set,
    SetExpiring,
    SetKeepingTtl,
    SetWithOptions,
)

SUM_WEIGHT: Final = 8
"""How often the result of ``incr_float`` counts: it is computed, and is also part of the reply."""
_SUM_BYTES: Final = 100
"""After a longer sum, later requests must expect a long number under its key."""
_SETS: Final = (Set, SetExpiring, SetWithOptions, SetKeepingTtl)
_TOTALS: Final[Callable[[], dict[bytes, int]]] = partial(defaultdict, int)
_SHORT_NUMBER: Final = re.compile(rb"[-+]?\d{0,20}(\.\d{0,40})?")


class Lengths(msgspec.Struct):
    """What the commands of one entry do to the lengths of values."""

    unexamined: list[Command] = []
    """Commands without copies and appends. They are examined only if a later command has some."""
    written: dict[bytes, int] = {}
    """The longest value that each key gets."""
    appended: dict[bytes, int] = msgspec.field(default_factory=_TOTALS)
    unknown: set[bytes] = set()
    """The keys whose new value or fields may stand for a long number, as ``1e4900`` does."""
    grown: dict[bytes, int] = msgspec.field(default_factory=_TOTALS)
    """The most that is added to the collection of each key."""
    newly_grown: set[bytes] = set()
    """The keys that have grown since :class:`Rewrites` last added up the sources of moves."""
    moves: list[CollectionMove] = []
    offered: dict[bytes, int] = msgspec.field(default_factory=_TOTALS)
    """How many more entries a delivery from each stream may find."""
    pending: dict[bytes, int] = msgspec.field(default_factory=_TOTALS)
    """How many more pending entries each stream may have."""

    def grow(self, key: bytes, size: int) -> None:
        """Record that the collection of a key may grow by this much."""
        self.grown[key] += size
        self.newly_grown.add(key)

    def write(self, key: bytes, length: int) -> None:
        """Record that a key may get a value of this length."""
        self.written[key] = max(self.written.get(key, 0), length)

    def add(self, op: Part) -> None:
        """Record what an operation writes that is no copy or append."""
        if isinstance(op, _SETS):
            self.write(op.key, len(op.value))
            if not _SHORT_NUMBER.fullmatch(op.value):
                self.unknown.add(op.key)
        elif isinstance(op, (Incr, IncrExpiring, IncrFloat)):
            self.write(op.key, TEXT_BYTES_MAX if type(op) is IncrFloat else len(str(INT64_MIN)))
        elif type(op) is CollectionMove:
            self.moves.append(op)
        elif type(op) is CollectionWrite:
            self.grow(op.key, growth(op.collection_type, op.action))
            self.offered[op.key] += costs.entries_offered(op.action)
            self.pending[op.key] += costs.pending_added(op.action)
            values = op.action.values if type(op.action) is Put else []
            if any(sum_bytes_max(value) > _SUM_BYTES for value in with_progress(values)):
                self.unknown.add(op.key)

    def after(self, key: bytes, length: int) -> int:
        """Return the most length of a value after the entry, from its length before."""
        if self.unexamined:
            commands, self.unexamined = self.unexamined, []
            for command in commands:
                for op in _operations(command):
                    self.add(op)
        return max(length, self.written.get(key, 0)) + self.appended.get(key, 0)

    def extend(self, later: "Lengths") -> None:
        """Add the effect of further commands, which are examined."""
        for key, length in later.written.items():
            self.write(key, length)
        for key, length in later.appended.items():
            self.appended[key] += length
        for key, size in later.grown.items():
            self.grow(key, size)
        for key, count in later.offered.items():
            self.offered[key] += count
        for key, count in later.pending.items():
            self.pending[key] += count
        self.moves += later.moves
        self.unknown |= later.unknown


class Rewrites:
    """The cost of one command, which follows the ``earlier`` ones."""

    def __init__(self, command: Part, store: Memory, earlier: list[Lengths]) -> None:
        self.size_bytes = 0
        """The bytes that the command writes and does not contain. Its time and garbage grow with
        them."""
        self.more_growth = 0
        """The memory that its copies and sums may need beyond the ``growth`` of the command."""
        self.lengths = Lengths()
        self._store = store
        self._earlier = earlier
        self._before: dict[bytes, int] = {}
        self._sums: dict[bytes, int] = {}
        """The most length of the last sum of each key."""
        self._counted_moves = [0] * len(self._all)
        """For each of the :class:`Lengths`, how many of its moves the next three totals cover."""
        self._target_growth: Counter[bytes] = Counter()
        self._source_sizes: dict[bytes, int] = {}
        self._source_bytes = 0
        for op in _operations(command):
            if type(op) is Append:
                self._append(op)
                self.lengths.unknown.add(op.key)
            elif type(op) is Copy:
                self._copy(op)
                self.lengths.unknown.add(op.target)
                self.lengths.offered[op.target] += ELEMENTS_MAX
            elif type(op) is CollectionWrite and op.adds_floats():
                self._sum_in_hash(op)
            elif type(op) is CollectionWrite and costs.stores_many_pending(op.action):
                self._store_pending(op)
            else:
                if type(op) is IncrFloat:
                    self._sum(op)
                self.lengths.add(op)
        self.lengths.unknown.update(key for key, size in self._sums.items() if size > _SUM_BYTES)

    def _sum(self, op: IncrFloat) -> None:
        self._length(op.key)  # It examines the earlier commands.
        length = max(op.length_max(self._store), self._sums.get(op.key, 0))
        if length < TEXT_BYTES_MAX and any(op.key in lengths.unknown for lengths in self._all):
            length = TEXT_BYTES_MAX
            self.more_growth += length
        self._sums[op.key] = length
        self.size_bytes += SUM_WEIGHT * length

    def _sum_in_hash(self, op: CollectionWrite) -> None:
        self._length(op.key)  # It examines the earlier commands.
        is_unknown = any(op.key in lengths.unknown for lengths in self._all)
        more_growth = TEXT_BYTES_MAX + PAGE_BYTES if is_unknown else 0
        self.more_growth += more_growth
        self.lengths.grow(op.key, op.growth(self._store) + more_growth)

    def _store_pending(self, op: CollectionWrite) -> None:
        self._length(op.key)  # It examines the earlier commands.
        record = self._store.find(op.key)
        stream = record.value if record and isinstance(record.value, Collection) else None
        offered = sum([lengths.offered.get(op.key, 0) for lengths in self._all])
        if type(op.action) is AutoClaim:
            offered += sum([lengths.pending.get(op.key, 0) for lengths in self._all])
        size = costs.growth(op.action, stream, offered)
        if offered:
            self.more_growth += size - costs.growth(op.action, stream)
        self.lengths.grow(op.key, size)
        self.lengths.pending[op.key] += costs.pending_added(op.action, stream, offered)

    def _append(self, op: Append) -> None:
        if op.offset is None:
            self.size_bytes += self._length(op.key)
            self.lengths.appended[op.key] += len(op.value)
        elif op.value and (end := op.offset + len(op.value)) <= op.size_max:
            self.size_bytes += max(self._length(op.key), op.offset)
            self.lengths.write(op.key, end)

    def _copy(self, op: Copy) -> None:
        length = self._length(op.key)
        self.size_bytes += length
        self.lengths.write(op.target, length)
        source = self._store.find(op.key)
        stored = 0 if source is None else len(source.value)
        grown = self._grown(op.key) + self._moved_to(op.key)
        self.more_growth += 0 if op.move else grown
        if source is not None and not isinstance(source.value, bytes):
            self.more_growth += length
            grown += stored
        elif source is not None:
            self.more_growth += length - stored
        elif grown or any(op.key in each.written or op.key in each.appended for each in self._all):
            self.more_growth += self._store.record_bytes(op.target, length, timed=True)
        if grown:
            self.lengths.grow(op.target, grown)

    def _grown(self, key: bytes) -> int:
        return sum([lengths.grown.get(key, 0) for lengths in self._all])

    def _moved_to(self, key: bytes) -> int:
        """Return the most size of the elements that are moved to a key, also by way of others."""
        self._count_new_moves()
        size = self._target_growth[key]
        return size + self._source_bytes if size else 0

    def _count_new_moves(self) -> None:
        """Update the totals by the operations since the last copy."""
        sources = set(filter(self._source_sizes.__contains__, self.lengths.newly_grown))
        self.lengths.newly_grown.clear()
        for position, lengths in enumerate(self._all):
            for move in with_progress(lengths.moves[self._counted_moves[position] :]):
                self._target_growth[move.target] += move.growth(self._store)
                sources.add(move.key)
            self._counted_moves[position] = len(lengths.moves)
        for source in with_progress(list(sources)):
            record = self._store.find(source)
            size = self._grown(source) + (0 if record is None else len(record.value))
            self._source_bytes += size - self._source_sizes.get(source, 0)
            self._source_sizes[source] = size

    @property
    def _all(self) -> list[Lengths]:
        return [*self._earlier, self.lengths]

    def _length(self, key: bytes) -> int:
        if key not in self._before:
            record = self._store.find(key)
            length = len(record.value) if record and isinstance(record.value, bytes) else 0
            for lengths in self._earlier:
                length = lengths.after(key, length)
            self._before[key] = length
        return self.lengths.after(key, self._before[key])


def _operations(command: Part) -> Iterator[Part]:
    if parts := command.parts():
        for part in with_progress(parts):
            yield from _operations(part)
    else:
        yield command
