"""Skips the tests of scripts if lupa is not installed.

A test is skipped as soon as it sends a script with ``Wire``. Tests that send scripts in another way
are marked with :data:`needs_lua`.
"""

import re

import pytest

from raftcache.common.system.lua_package import NO_LUA, has_lua

_HAS_LUA = has_lua()
_SCRIPT = re.compile(rb"\n(EVAL|EVAL_RO|SCRIPT\r\n\$4\r\nLOAD)\r\n", re.IGNORECASE)

needs_lua = pytest.mark.skipif(not _HAS_LUA, reason=NO_LUA)


def require_lua() -> None:
    """Skip the test, or the module that is being imported, if there is no Lua."""
    if not _HAS_LUA:
        pytest.skip(NO_LUA, allow_module_level=True)


def require_lua_for(commands: bytes) -> None:
    """Skip the test if these encoded commands have a script, and there is no Lua."""
    if not _HAS_LUA and _SCRIPT.search(commands):
        require_lua()
