"""What Redis keeps per server besides the keys: loaded scripts, and the cursors of ``SCAN``.

Each gateway has a copy in its memory, and gives new entries to all nodes, where other gateways find
them. Nothing of this is in the log or among the keys. So it needs neither the role write nor room
in the cache, and any node that knows it suffices. A node that restarts begins without entries.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Final

SCRIPTS_MAX: Final = 5_000
CURSORS_MAX: Final = 10_000
"""How many unused cursors are kept, and as many used ones."""
BYTES_MAX: Final = 16 << 20
"""The size of all scripts, and of the keys in each kind of cursors."""


class RecentValues:
    """Values by name. Beyond the limits, the one that was unused longest is forgotten."""

    def __init__(self, count_max: int) -> None:
        self._values: OrderedDict[str, bytes] = OrderedDict()
        self._count_max = count_max
        self._bytes = 0

    def get(self, name: str) -> bytes | None:
        """Return a value, which counts as a use."""
        if name in self._values:
            self._values.move_to_end(name)
        return self._values.get(name)

    def pop(self, name: str) -> bytes | None:
        """Remove a value, and return it."""
        value = self._values.pop(name, None)
        self._bytes -= len(value or b"")
        return value

    def put(self, name: str, value: bytes) -> None:
        """Keep a value."""
        self.pop(name)
        self._bytes += len(value)
        while self._values and (len(self._values) >= self._count_max or self._bytes > BYTES_MAX):
            self.pop(next(iter(self._values)))
        self._values[name] = value


class CursorTable:
    """The name after which each cursor continues.

    Used cursors are kept apart, for a client that repeats a command. So a long scan does not
    displace the cursor of a slow one.
    """

    def __init__(self) -> None:
        self._unused, self._used = RecentValues(CURSORS_MAX), RecentValues(CURSORS_MAX)
        self.put = self._unused.put

    def get(self, cursor: str) -> bytes | None:
        """Return the name of a cursor, which is a used one from now on."""
        if (name := self._unused.pop(cursor)) is not None:
            self._used.put(cursor, name)
        return self._used.get(cursor)


class RedisState:
    """The copy of a node. ``operations`` return the fields of their replies."""

    def __init__(self) -> None:
        self._scripts = RecentValues(SCRIPTS_MAX)
        self._cursors = CursorTable()
        self._generation = 0
        """Rises with each flush of the scripts."""
        self.operations: dict[str, Callable[..., dict[str, Any]]] = {
            "redis_cursor": self._cursor,
            "redis_script": self._script,
            "redis_script_flush": self._flush,
        }

    def _cursor(self, name: str, used: str, value: bytes | None = None) -> dict[str, Any]:
        """Store a cursor that follows a ``used`` one, or look one up."""
        if value is None:
            return {"value": self._cursors.get(name)}
        self._cursors.get(used)
        self._cursors.put(name, value)
        return {"value": None}

    def _script(
        self, name: str, value: bytes | None = None, generation: int | None = None
    ) -> dict[str, Any]:
        """Store a script, unless it is of a ``generation`` that was flushed, or look one up."""
        if value is not None and (generation is None or generation >= self._generation):
            self._scripts.put(name, value)
        found = self._scripts.get(name) if value is None else None
        return {"value": found, "generation": self._generation}

    def _flush(self, generation: int) -> dict[str, Any]:
        """Forget all scripts, and begin this generation or a later one."""
        self._scripts = RecentValues(SCRIPTS_MAX)
        self._generation = max(generation, self._generation + 1)
        return {"generation": self._generation}
