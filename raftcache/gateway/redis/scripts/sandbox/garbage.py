"""Returns the memory of earlier scripts and commands to the system."""

import gc
import resource
from collections.abc import Callable
from typing import Final

from raftcache.common.system.malloc import find_malloc_trim

_GARBAGE_BYTES: Final = 4 << 20


class Garbage:
    """The garbage of Python and of Lua."""

    def __init__(self, lua_bytes: Callable[[], int], collect_in_lua: Callable[[], None]) -> None:
        self._lua_bytes = lua_bytes
        self._collect_in_lua = collect_in_lua
        self._trim = find_malloc_trim()
        self._touched_bytes = _touched_bytes()

    def release(self) -> None:
        """Collect the garbage if it may exceed a threshold."""
        if max(self._lua_bytes(), _touched_bytes() - self._touched_bytes) <= _GARBAGE_BYTES:
            return
        gc.collect()  # A scratch copy has reference cycles.
        self._collect_in_lua()
        if self._trim is not None:
            self._trim()
        self._touched_bytes = _touched_bytes()


def _touched_bytes() -> int:
    """Return how much memory the process has taken from the system since its start."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt * resource.getpagesize()
