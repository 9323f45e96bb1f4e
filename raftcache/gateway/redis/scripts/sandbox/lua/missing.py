"""Replaces the interpreter if lupa is not installed, so that commands such as ``SINTER`` work."""

from typing import Any, Final

from raftcache.common.system.lua_package import NO_LUA

_REFUSAL: Final = {b"err": f"ERR {NO_LUA}".encode()}


class MissingInterpreter:
    """Refuses every script, and says how to get Lua."""

    def compile(self, _source: bytes) -> Any:
        """Refuse to load a script."""
        return _REFUSAL

    def evaluate(self, *_arguments: object) -> Any:
        """Refuse to run a script, which another gateway has loaded."""
        return _REFUSAL

    def used_bytes(self) -> int:
        """Return the memory that Lua uses."""
        return 0

    def collect_garbage(self) -> None:
        """Do nothing, because no script has run."""
