"""The security boundary: Lua, and every global and library that a script can reach.

``environment.lua`` lists the globals. ``interpreter`` has the limits and the calls into Python.
"""

from typing import Final

from raftcache.gateway.redis.limits import SCRIPT_MEMORY_BYTES

ALLOCATED_BYTES: Final = 3 * SCRIPT_MEMORY_BYTES + (16 << 20)
"""The allocation limit: a script's data, its garbage, and two copies of a string being built."""
