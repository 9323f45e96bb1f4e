"""The Redis server state outside the keyspace: loaded scripts and ``SCAN`` cursors.

Each gateway keeps a copy in memory and sends new entries to all nodes, where other gateways can
look them up. This state is neither in the Raft log nor in the store. Adding an entry therefore
needs neither the ``write`` role nor free cache memory, and any node that has an entry can serve it.

Every process starts with an empty copy. A gateway fetches the nodes' entries with ``redis_list``,
and sends its entries to a newly started node with ``redis_restore``.
"""

import itertools
import math
import secrets
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeAlias

from raftcache.operations import RedisEntryKind

SCRIPTS_MAX: Final = 5_000
"""The maximum number of scripts. ``SCRIPT LOAD`` and ``EVAL`` each have this limit."""
CURSORS_MAX: Final = 10_000
"""The maximum number of cursors. Unused and used cursors each have this limit."""
BYTES_MAX: Final = 16 << 20
"""The size limit of each table: loaded scripts, ``EVAL`` scripts, unused and used cursors."""
LIST_BYTES: Final = 64 << 10
"""The size of a page of ``redis_list``."""
_ENTRY_BYTES: Final = 64
"""The overhead of an entry in a message, in addition to its value."""

Entry: TypeAlias = tuple[RedisEntryKind, str, bytes]
"""A kind, a name and a value. ``EVAL`` scripts are not listed: their callers have the source."""


class RecentValues:
    """An LRU cache of values by name, limited in count and in bytes.

    Each new value gets a sequence number from ``numbers``, so that :meth:`after` can list
    additions. :meth:`put_oldest` negates the number, which sorts its value before all others.
    """

    def __init__(self, count_max: int, numbers: Iterator[int]) -> None:
        self._values: OrderedDict[str, tuple[int, bytes]] = OrderedDict()
        self._count_max = count_max
        self._numbers = numbers
        self._bytes = 0
        self._newest = 0

    def __contains__(self, name: str) -> bool:
        """Return whether the name is present, without marking it as recently used."""
        return name in self._values

    def get(self, name: str) -> bytes | None:
        """Return a value, and mark it as recently used."""
        if name not in self._values:
            return None
        self._values.move_to_end(name)
        return self._values[name][1]

    def pop(self, name: str) -> bytes | None:
        """Remove a value, and return it."""
        _, value = self._values.pop(name, (0, None))
        self._bytes -= len(value or b"")
        return value

    def put(self, name: str, value: bytes) -> None:
        """Store a value, evicting the least recently used values if necessary."""
        if self.get(name) == value:
            return
        self.pop(name)
        while self._values and not self._has_room(value):
            self.pop(next(iter(self._values)))
        self._newest = next(self._numbers)
        self._values[name] = self._newest, value
        self._bytes += len(value)

    def put_oldest(self, name: str, value: bytes) -> None:
        """Add a missing value as the least recently used, unless that would need an eviction."""
        if name not in self._values and self._has_room(value):
            self._values[name] = -next(self._numbers), value
            self._values.move_to_end(name, last=False)
            self._bytes += len(value)

    def clear(self) -> None:
        """Forget all values."""
        self._values.clear()
        self._bytes = 0

    def after(self, position: float) -> list[tuple[int, str, bytes]]:
        """Return (number, name, value) for each value whose number is above ``position``."""
        items = self._values.items() if position < self._newest else ()
        return [(number, name, value) for name, (number, value) in items if number > position]

    def _has_room(self, value: bytes) -> bool:
        return len(self._values) < self._count_max and self._bytes + len(value) <= BYTES_MAX


class ScriptTable:
    """Script sources by digest. Scripts from ``EVAL`` never evict scripts from ``SCRIPT LOAD``."""

    def __init__(self, numbers: Iterator[int]) -> None:
        self.loaded = RecentValues(SCRIPTS_MAX, numbers)
        self._evaluated = RecentValues(SCRIPTS_MAX, numbers)
        self.generation = 0
        """Increases with each ``SCRIPT FLUSH``."""

    def get(self, digest: str) -> bytes | None:
        """Return a script."""
        return (self.loaded if digest in self.loaded else self._evaluated).get(digest)

    def put(self, digest: str, source: bytes, *, is_loaded: bool = False) -> None:
        """Store a script. A loaded script stays loaded even if it is later sent with ``EVAL``."""
        if is_loaded or digest in self.loaded:
            self._evaluated.pop(digest)
            self.loaded.put(digest, source)
        else:
            self._evaluated.put(digest, source)

    def clear(self) -> None:
        """Forget all scripts."""
        self.loaded.clear()
        self._evaluated.clear()

    def advance(self, generation: int) -> bool:
        """Apply a ``SCRIPT FLUSH``, and return whether it was new to this table.

        Each flush raises the generation number. If ``generation`` is higher than the table's
        number, the table adopts it and drops all scripts.
        """
        if is_later := generation > self.generation:
            self.generation = generation
            self.clear()
        return is_later


class CursorTable:
    """Maps each cursor to the name after which its scan continues.

    A cursor is kept after use, in case the client retries the command. Used cursors have their own
    table, so that a long scan does not evict the cursor that a slow scan has yet to use.
    """

    def __init__(self, numbers: Iterator[int]) -> None:
        self.unused = RecentValues(CURSORS_MAX, numbers)
        self.used = RecentValues(CURSORS_MAX, numbers)

    def get(self, cursor: str) -> bytes | None:
        """Return the name after which a cursor continues, and mark the cursor as used."""
        if (name := self.unused.pop(cursor)) is not None:
            self.used.put(cursor, name)
        return self.used.get(cursor)

    def put(self, cursor: str, name: bytes) -> None:
        """Keep a cursor, unless it is known."""
        if cursor not in self.used and cursor not in self.unused:
            self.unused.put(cursor, name)


class RedisState:
    """One node's or gateway's copy of the scripts and cursors.

    ``operations`` maps each protocol operation to a handler that returns the fields of the reply.
    """

    def __init__(self) -> None:
        numbers = itertools.count(1)
        self.scripts = ScriptTable(numbers)
        self.cursors = CursorTable(numbers)
        self._tables: dict[RedisEntryKind, RecentValues] = {
            "script": self.scripts.loaded,
            "cursor": self.cursors.unused,
            "used_cursor": self.cursors.used,
        }
        self._instance = secrets.token_hex(8)
        self._caught_up_to: int | None = None
        """The last flush generation applied by catching up. Its original request is ignored."""
        self.operations: dict[str, Callable[..., dict[str, Any]]] = {
            "redis_cursor": self._cursor,
            "redis_script": self._script,
            "redis_script_flush": self._flush,
            "redis_list": self._list,
            "redis_restore": self._restore,
        }

    def entries(self) -> list[Entry]:
        """Return all entries in the order for ``redis_restore``: by kind, the newest first."""
        return [
            (kind, name, value)
            for kind, table in self._tables.items()
            for _, name, value in reversed(table.after(-math.inf))
        ]

    def learn(self, entries: Iterable[Entry], generation: int) -> None:
        """Keep the entries of a reply to ``redis_list``."""
        self.scripts.advance(generation)
        for kind, name, value in entries:
            if kind != "script":
                self.cursors.put(name, value)
            elif generation == self.scripts.generation:
                self.scripts.put(name, value, is_loaded=True)
            if kind == "used_cursor":
                self.cursors.get(name)

    def _cursor(self, name: str, used: str, value: bytes | None = None) -> dict[str, Any]:
        """Store a cursor and mark its predecessor as ``used``. Without ``value``, look it up."""
        if value is None:
            return {"value": self.cursors.get(name)}
        self.cursors.get(used)
        self.cursors.put(name, value)
        return {"value": None}

    def _script(
        self,
        name: str,
        value: bytes | None = None,
        generation: int | None = None,
        *,
        loaded: bool = False,
    ) -> dict[str, Any]:
        """Store a script, unless its ``generation`` was flushed. Without ``value``, look it up."""
        if value is not None and (generation is None or generation >= self.scripts.generation):
            self.scripts.put(name, value, is_loaded=loaded)
        found = self.scripts.get(name) if value is None else None
        return {"value": found, "generation": self.scripts.generation}

    def _flush(self, generation: int, *, catch_up: bool = False) -> dict[str, Any]:
        """Drop all scripts, and raise the generation number to at least ``generation``.

        With ``catch_up``, do so only if the node has missed that generation.
        """
        if catch_up:
            if self.scripts.advance(generation):
                self._caught_up_to = generation
        elif generation != self._caught_up_to:
            self.scripts.advance(max(generation, self.scripts.generation + 1))
        return {"generation": self.scripts.generation}

    def _list(self, instance: str = "", after: int = 0) -> dict[str, Any]:
        """Return a page of the entries added since position ``after``, oldest first."""
        position = after if instance == self._instance else -math.inf
        numbered = sorted(
            (number, (kind, name, value))
            for kind, table in self._tables.items()
            for number, name, value in table.after(position)
        )
        page = next(pages_of((entry for _, entry in numbered), LIST_BYTES), [])
        return {
            "instance": self._instance,
            "generation": self.scripts.generation,
            "entries": page,
            "after": numbered[len(page) - 1][0] if page else max(position, 0),
            "more": len(page) < len(numbered),
        }

    def _restore(self, entries: Iterable[Entry], generation: int) -> dict[str, Any]:
        """Add entries, given newest first, as older than all existing entries."""
        for kind, name, value in entries:
            is_flushed = kind == "script" and generation < self.scripts.generation
            is_used = kind == "cursor" and name in self.cursors.used
            if not is_flushed and not is_used:
                self._tables[kind].put_oldest(name, value)
        return {}


def pages_of(entries: Iterable[Entry], bytes_max: int) -> Iterator[list[Entry]]:
    """Split entries into pages of at most ``bytes_max``. A larger entry gets its own page."""
    page: list[Entry] = []
    size = 0
    for entry in entries:
        entry_bytes = _ENTRY_BYTES + len(entry[2])
        if page and size + entry_bytes > bytes_max:
            yield page
            page = []
            size = 0
        page.append(entry)
        size += entry_bytes
    if page:
        yield page
