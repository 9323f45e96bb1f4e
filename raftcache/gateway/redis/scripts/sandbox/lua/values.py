"""Converts values between Lua and Python, by the rules of Redis."""

from collections.abc import Callable
from typing import Any, Final

from lupa.lua51 import LuaRuntime, lua_type

from raftcache.gateway.redis.limits import (
    SCRIPT_REPLY_DEPTH_MAX,
    SCRIPT_REPLY_ITEMS_MAX,
    TRANSACTION_REPLY_BYTES_MAX,
)
from raftcache.gateway.redis.resp.replies import LimitError

_LONG_MIN: Final = -(2**63)


class ScriptError(Exception):
    """An error that is raised in the script."""


class Pairs(list[tuple[Any, Any]]):
    """The keys and values of a table. A dict would confuse the keys ``true`` and 1."""


def to_lua(lua: LuaRuntime, value: Any) -> Any:
    """Return a value with tables for its lists and dicts.

    Raises:
        TypeError: lupa would give Lua a part of it as a Python object.
    """
    if type(value) is list:
        items = [item if type(item) is bytes else to_lua(lua, item) for item in value]
        return lua.table_from(items)
    if isinstance(value, dict) and None not in value:
        return lua.table_from({to_lua(lua, key): to_lua(lua, item) for key, item in value.items()})
    if isinstance(value, str):
        return value.encode(errors="surrogateescape")
    if value is None or type(value) in {bytes, int, float, bool} or lua_type(value):
        return value
    raise TypeError(f"Lua has no such {type(value).__name__}")


def pairs_of(value: Any) -> Pairs | None:
    """Return the contents of a table, without running its metamethods; None: it is no table."""
    return Pairs(value.items()) if lua_type(value) == "table" else None


def _fields_of(value: Any) -> dict[Any, Any]:
    return {key: item for key, item in pairs_of(value) or () if not isinstance(key, bool)}


class ReplyBuilder:
    """Converts what a script has returned to its reply.

    ``protocol`` is set by ``setresp``. ``double_of`` formats the field ``double`` of a table.
    """

    def __init__(self, protocol: int, double_of: Callable[[Any], bytes]) -> None:
        self._double_of = double_of
        self._protocol = protocol
        self._items = 0
        self._bytes = 0

    def build(self, value: Any, depth: int = 0) -> Any:
        """Return the reply for a value."""
        self._items += 1
        self._bytes += len(value) if isinstance(value, bytes) else 0
        if (
            self._items > SCRIPT_REPLY_ITEMS_MAX
            or self._bytes > TRANSACTION_REPLY_BYTES_MAX
            or depth > SCRIPT_REPLY_DEPTH_MAX
        ):
            raise LimitError(
                f"ERR its reply has more than {SCRIPT_REPLY_ITEMS_MAX} elements,"
                f" {TRANSACTION_REPLY_BYTES_MAX >> 20} MiB or {SCRIPT_REPLY_DEPTH_MAX} levels"
            )
        if isinstance(value, bytes):
            return value
        if isinstance(value, bool):
            return value if self._protocol == 3 else 1 if value else None
        if isinstance(value, int | float):
            return int(value) if abs(value) < -_LONG_MIN else _LONG_MIN
        return self._build_table(value, depth + 1) if lua_type(value) == "table" else None

    def _build_table(self, table: Any, depth: int) -> Any:
        fields = _fields_of(table)
        for name in (b"err", b"ok"):
            if isinstance(text := fields.get(name), bytes):
                text = self.build(text.partition(b"\0")[0])
                return {name: text.rstrip(b"\r\n") if name == b"err" else text}
        if type(fields.get(b"double")) in {int, float}:
            return {b"double": self._double_of(table)}
        if isinstance(digits := fields.get(b"big_number"), bytes):
            return {b"big_number": self.build(digits).replace(b"\r", b" ").replace(b"\n", b" ")}
        verbatim = _fields_of(fields.get(b"verbatim_string"))
        kind = verbatim.get(b"format")
        text = verbatim.get(b"string")
        if isinstance(kind, bytes) and isinstance(text, bytes):
            return {
                b"verbatim_string": kind.partition(b"\0")[0][:3].ljust(3) + b":" + self.build(text)
            }
        if (pairs := pairs_of(fields.get(b"map"))) is not None:
            return {b"map": [[self.build(part, depth) for part in pair] for pair in pairs]}
        if (members := pairs_of(fields.get(b"set"))) is not None:
            return {b"set": [self.build(member, depth) for member, _ in members]}
        items: list[Any] = []
        while len(items) + 1 in fields:
            items.append(self.build(fields[len(items) + 1], depth))
        return items
