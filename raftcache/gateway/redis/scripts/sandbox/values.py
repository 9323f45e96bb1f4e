"""Converts values between Lua and Python, by the rules of Redis."""

from typing import Any, Final

from lupa.lua51 import LuaRuntime, lua_type

ITEMS_MAX: Final = 100_000
BYTES_MAX: Final = 8 << 20
DEPTH_MAX: Final = 100
"""The limits of a reply and of the arguments of a call, which the gateway handles at once."""

_LONG_MIN: Final = -(2**63)


class ScriptError(Exception):
    """An error that is raised in the script."""


def to_lua(lua: LuaRuntime, value: Any) -> Any:
    """Return a value with tables for its lists and dicts.

    Raises:
        TypeError: lupa would give Lua a part of it as a Python object.
    """
    if isinstance(value, list):
        value = dict(enumerate(value, 1))
    if isinstance(value, dict) and None not in value:
        return lua.table_from({to_lua(lua, key): to_lua(lua, one) for key, one in value.items()})
    if isinstance(value, str):
        return value.encode(errors="surrogateescape")
    if value is None or type(value) in {bytes, int, float, bool} or lua_type(value):
        return value
    raise TypeError(f"Lua has no such {type(value).__name__}")


def fields_of(value: Any) -> dict[Any, Any] | None:
    """Return the contents of a table, without running its metamethods; None: it is no table."""
    return dict(value.items()) if lua_type(value) == "table" else None


def is_number(value: Any) -> bool:
    """Return whether a value is a number in Lua."""
    return type(value) in {int, float}


def arguments_of(values: tuple[Any, ...]) -> list[bytes]:
    """Return the arguments of ``redis.call`` as strings."""
    arguments = [b"%.17g" % value if is_number(value) else value for value in values]
    if not arguments:
        raise ScriptError("Please specify at least one argument for this redis lib call")
    if any(type(argument) is not bytes for argument in arguments):
        raise ScriptError("Lua redis lib command arguments must be strings or integers")
    if sum(map(len, arguments)) > BYTES_MAX:
        raise ScriptError(f"the arguments of a command can have at most {BYTES_MAX >> 20} MiB")
    return arguments


class ReplyBuilder:
    """Converts what a script has returned to its reply. ``protocol`` is set by ``setresp``."""

    def __init__(self, protocol: int) -> None:
        self._protocol = protocol
        self._items = self._bytes = 0

    def build(self, value: Any, depth: int = 0) -> Any:
        """Return the reply for a value."""
        self._items += 1
        self._bytes += len(value) if isinstance(value, bytes) else 0
        if self._items > ITEMS_MAX or self._bytes > BYTES_MAX or depth > DEPTH_MAX:
            raise ScriptError(
                f"the script has run, but its reply has more than {ITEMS_MAX} elements,"
                f" {BYTES_MAX >> 20} MiB or {DEPTH_MAX} levels"
            )
        if isinstance(value, bytes):
            return value
        if isinstance(value, bool):
            return value if self._protocol == 3 else 1 if value else None
        if is_number(value):
            return int(value) if abs(value) < -_LONG_MIN else _LONG_MIN
        fields = fields_of(value)
        return None if fields is None else self._build_table(fields, depth + 1)

    def _build_table(self, fields: dict[Any, Any], depth: int) -> Any:
        for name in (b"err", b"ok"):
            if isinstance(text := fields.get(name), bytes):
                return {name: self.build(text.partition(b"\0")[0])}
        if is_number(fields.get(b"double")):
            return float(fields[b"double"])
        if isinstance(digits := fields.get(b"big_number"), bytes):
            return self.build(digits)
        verbatim = fields_of(fields.get(b"verbatim_string")) or {}
        if isinstance(text := verbatim.get(b"string"), bytes):
            return {b"verbatim_string": self.build(text)}
        if (pairs := fields_of(fields.get(b"map"))) is not None:
            return {b"map": [[self.build(one, depth) for one in pair] for pair in pairs.items()]}
        if (members := fields_of(fields.get(b"set"))) is not None:
            return {b"set": [self.build(member, depth) for member in members]}
        items: list[Any] = []
        while len(items) + 1 in fields:
            items.append(self.build(fields[len(items) + 1], depth))
        return items
