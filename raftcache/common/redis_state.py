"""What Redis keeps per server besides the keys: loaded scripts, and the cursors of ``SCAN``.

Each gateway has a copy in its memory, and gives new entries to all nodes, where other gateways find
them. Nothing of this is in the log or among the keys. So it needs neither the role write nor room
in the cache, and any node that knows it suffices. A process begins without entries: a gateway lists
those of the nodes, and restores them at a new node.
"""

import itertools
import math
import secrets
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeAlias

from ..operations import RedisEntryKind

SCRIPTS_MAX: Final = 5_000
"""How many scripts of ``SCRIPT LOAD`` are kept, and as many of ``EVAL``."""
CURSORS_MAX: Final = 10_000
"""How many unused cursors are kept, and as many used ones."""
BYTES_MAX: Final = 16 << 20
"""The size of each kind of scripts, and of the keys in each kind of cursors."""
LIST_BYTES: Final = 64 << 10
"""The size of a page of ``redis_list``."""
_ENTRY_BYTES: Final = 64
"""What an entry adds to a message besides its value."""

Entry: TypeAlias = tuple[RedisEntryKind, str, bytes]
"""Its kind, name and value. Scripts of ``EVAL`` are no entries: their callers have the text."""


class RecentValues:
    """Values by name. Beyond the limits, the one that was unused longest is forgotten.

    A new value gets the next of the ``numbers``, negated if it is older than all others.
    """

    def __init__(self, count_max: int, numbers: Iterator[int]) -> None:
        self._values: OrderedDict[str, tuple[int, bytes]] = OrderedDict()
        self._count_max = count_max
        self._numbers = numbers
        self._bytes = 0
        self._newest = 0

    def __contains__(self, name: str) -> bool:
        """Return whether there is such a value, which does not count as a use."""
        return name in self._values

    def get(self, name: str) -> bytes | None:
        """Return a value, which counts as a use."""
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
        """Keep a value."""
        if self.get(name) == value:
            return
        self.pop(name)
        while self._values and not self._has_room(value):
            self.pop(next(iter(self._values)))
        self._newest = next(self._numbers)
        self._values[name] = self._newest, value
        self._bytes += len(value)

    def put_oldest(self, name: str, value: bytes) -> None:
        """Keep a value that is missing, unless it would displace another."""
        if name not in self._values and self._has_room(value):
            self._values[name] = -next(self._numbers), value
            self._values.move_to_end(name, last=False)
            self._bytes += len(value)

    def clear(self) -> None:
        """Forget all values."""
        self._values.clear()
        self._bytes = 0

    def after(self, position: float) -> list[tuple[int, str, bytes]]:
        """Return the values with higher numbers than this, with their numbers and names."""
        items = self._values.items() if position < self._newest else ()
        return [(number, name, value) for name, (number, value) in items if number > position]

    def _has_room(self, value: bytes) -> bool:
        return len(self._values) < self._count_max and self._bytes + len(value) <= BYTES_MAX


class ScriptTable:
    """The texts of scripts by their digests. Those of ``EVAL`` never displace loaded ones."""

    def __init__(self, numbers: Iterator[int]) -> None:
        self.loaded = RecentValues(SCRIPTS_MAX, numbers)
        self._evaluated = RecentValues(SCRIPTS_MAX, numbers)
        self.generation = 0
        """Rises with each flush."""

    def get(self, digest: str) -> bytes | None:
        """Return a script."""
        return (self.loaded if digest in self.loaded else self._evaluated).get(digest)

    def put(self, digest: str, source: bytes, *, is_loaded: bool = False) -> None:
        """Keep a script. Once it is loaded, it stays so."""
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
        """Begin a generation, without scripts, if it is a later one; return whether it is."""
        if is_later := generation > self.generation:
            self.generation = generation
            self.clear()
        return is_later


class CursorTable:
    """The name after which each cursor continues.

    Used cursors are kept apart, for a client that repeats a command. So a long scan does not
    displace the cursor of a slow one.
    """

    def __init__(self, numbers: Iterator[int]) -> None:
        self.unused = RecentValues(CURSORS_MAX, numbers)
        self.used = RecentValues(CURSORS_MAX, numbers)

    def get(self, cursor: str) -> bytes | None:
        """Return the name of a cursor, which is a used one from now on."""
        if (name := self.unused.pop(cursor)) is not None:
            self.used.put(cursor, name)
        return self.used.get(cursor)

    def put(self, cursor: str, name: bytes) -> None:
        """Keep a cursor, unless it is known."""
        if cursor not in self.used and cursor not in self.unused:
            self.unused.put(cursor, name)


class RedisState:
    """The copy of a node or a gateway. ``operations`` return the fields of a node's replies."""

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
        """The generation of a flush that was made up for, and whose request may still arrive."""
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
        """Store a cursor that follows a ``used`` one, or look one up."""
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
        """Store a script, unless it is of a ``generation`` that was flushed, or look one up."""
        if value is not None and (generation is None or generation >= self.scripts.generation):
            self.scripts.put(name, value, is_loaded=loaded)
        found = self.scripts.get(name) if value is None else None
        return {"value": found, "generation": self.scripts.generation}

    def _flush(self, generation: int, *, catch_up: bool = False) -> dict[str, Any]:
        """Forget all scripts, and begin this generation or a later one.

        With ``catch_up``, do so only if the node has missed that generation.
        """
        if catch_up:
            if self.scripts.advance(generation):
                self._caught_up_to = generation
        elif generation != self._caught_up_to:
            self.scripts.advance(max(generation, self.scripts.generation + 1))
        return {"generation": self.scripts.generation}

    def _list(self, instance: str = "", after: int = 0) -> dict[str, Any]:
        """Return a page of the entries, the oldest first, that are new since an earlier reply."""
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
        """Store entries that are older than the present ones, the newest first."""
        for kind, name, value in entries:
            is_flushed = kind == "script" and generation < self.scripts.generation
            is_used = kind == "cursor" and name in self.cursors.used
            if not is_flushed and not is_used:
                self._tables[kind].put_oldest(name, value)
        return {}


def pages_of(entries: Iterable[Entry], bytes_max: int) -> Iterator[list[Entry]]:
    """Divide entries among messages of this size. A larger entry gets a message of its own."""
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
